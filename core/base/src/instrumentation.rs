//! The mutants of this package.

crate::mutants! {
    package 0;
    AcceptStaleToken,
    FixedConnectTimeout,
    NeverRenewLogin,
}
