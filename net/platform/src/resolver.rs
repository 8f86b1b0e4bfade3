//! Keeps a statically linked glibc from loading the modules that `nsswitch.conf` names.
//!
//! A module such as `myhostname` brings the machine's shared glibc into the process, and crashes in
//! it. `files` and `dns` are no modules since glibc 2.34, which `bin/deploy/release` requires.
//!
//! `tests/packages/test_resolver.py` compiles this file alone, so it uses only `std`.

/// Resolves names only with the system's files and DNS. Call it before the first lookup.
///
/// # Panics
/// If glibc is out of memory.
pub fn disable_modules() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            /// From `nss.h`.
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        // These are the databases of `getaddrinfo` and of `std::env::home_dir`.
        for (database, sources) in [
            (c"hosts", c"files dns"),
            (c"services", c"files"),
            (c"passwd", c"files"),
        ] {
            // SAFETY: both strings are static, and end with a zero byte.
            let result = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
            assert_eq!(result, 0, "cannot set the sources of {database:?}");
        }
    }
}
