//! Known bugs of SASL logins.

bank! {
    /// A connection may send any request between its SaslHandshake and the end of its login.
    ServeDuringLogin: on 1 [Authentication],

    /// A connection is served after its session has expired.
    IgnoreSessionExpiry: on 1 [Authentication],

    /// A request that arrived within its session starts after the session has expired.
    CheckExpiryOnArrival: on 1 [Authentication],

    /// A controller listener accepts a dynamic security property that the node does not enforce.
    SkipBrokerChecksAtController: on 1 [Authentication],

    /// A re-authentication may change the connection's principal.
    RenewAsAnotherUser: on 1 [Authentication],

    /// A controller checks SCRAM logins only against the metadata, which it cannot load before the voters have logged in.
    LoginNeedsMetadata: on 3 [Progress, Authentication],

    /// A node does not renew its sessions on other nodes, which then close its connections in the middle of requests.
    NeverRenewLogin: on 3 [Authentication],
}
