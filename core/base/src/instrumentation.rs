//! The mutants of this package. The numbers order reports, and are unique across packages.

crate::mutants! {
    AcceptStaleToken = 3,
    FixedConnectTimeout = 65,
    NeverRenewLogin = 285,
}
