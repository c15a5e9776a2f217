//! Makes the static program find host names as etcd and glibc do. musl compares the names in
//! `/etc/hosts` case-sensitively.
//!
//! The linker passes every lookup through this module, including those of dependencies; see
//! `build.rs`. The suite `etcd-image` tests it.

#![allow(unsafe_code, reason = "it wraps a function of the C library")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};

unsafe extern "C" {
    fn __real_getaddrinfo(
        name: *const c_char,
        service: *const c_char,
        hints: *const c_void,
        result: *mut *mut c_void,
    ) -> c_int;
}

/// # Safety
/// The arguments must be valid for `getaddrinfo`.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_getaddrinfo(
    name: *const c_char,
    service: *const c_char,
    hints: *const c_void,
    result: *mut *mut c_void,
) -> c_int {
    // SAFETY: A name that is not null is a C string.
    let listed = (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) }).and_then(spelling_of);
    let name = listed.as_deref().map_or(name, CStr::as_ptr);
    // SAFETY: Only the name may have changed, and `listed` outlives the call.
    unsafe { __real_getaddrinfo(name, service, hints, result) }
}

/// Returns the name as `/etc/hosts` first spells it.
fn spelling_of(name: &CStr) -> Option<CString> {
    let hosts = std::fs::read("/etc/hosts").ok()?;
    let hosts = String::from_utf8_lossy(&hosts);
    let entries = hosts.lines().filter_map(|line| line.split('#').next());
    let mut names = entries.flat_map(|entry| entry.split_whitespace().skip(1));
    CString::new(names.find(|it| it.as_bytes().eq_ignore_ascii_case(name.to_bytes()))?).ok()
}
