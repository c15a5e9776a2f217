//! Replaces the name lookup of musl, which misses hosts that etcd finds, with [`kvctl::resolver`].
//!
//! The linker passes every lookup through this module, including those of dependencies; see
//! `build.rs`. The C library still parses numeric addresses and allocates the results.

#![allow(unsafe_code, reason = "it wraps functions of the C library")]

use std::ffi::{CStr, CString, c_char, c_int};
use std::{io, mem, ptr};

use libc::{AI_NUMERICHOST, EAI_AGAIN, EAI_NONAME, addrinfo};

unsafe extern "C" {
    fn __real_getaddrinfo(
        name: *const c_char,
        service: *const c_char,
        hints: *const addrinfo,
        result: *mut *mut addrinfo,
    ) -> c_int;

    fn __real_freeaddrinfo(list: *mut addrinfo);
}

/// # Safety
/// The arguments must be valid for `getaddrinfo`.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_getaddrinfo(
    name: *const c_char,
    service: *const c_char,
    hints: *const addrinfo,
    result: *mut *mut addrinfo,
) -> c_int {
    // SAFETY: `hints` is null or valid, and a zeroed `addrinfo` has the default hints.
    let mut hints = unsafe { hints.as_ref().copied().unwrap_or(mem::zeroed()) };
    let is_numeric = name.is_null() || hints.ai_flags & AI_NUMERICHOST != 0;
    hints.ai_flags |= AI_NUMERICHOST;
    // SAFETY: Only a flag has changed.
    let status = unsafe { __real_getaddrinfo(name, service, &hints, result) };
    if is_numeric || status != EAI_NONAME {
        return status;
    }
    // SAFETY: A name that is not null is a C string.
    let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    let addresses = match kvctl::resolver::look_up_host(&name) {
        Ok(addresses) => addresses,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return EAI_NONAME,
        Err(_) => return EAI_AGAIN,
    };
    let mut end = result;
    for address in addresses.iter().filter_map(|it| CString::new(it.to_string()).ok()) {
        // SAFETY: `end` is `result`, or the link of the last node of the list so far.
        unsafe {
            let mut list = ptr::null_mut();
            if __real_getaddrinfo(address.as_ptr(), service, &hints, &mut list) == 0 {
                *end = list;
                while !(*end).is_null() {
                    end = &raw mut (**end).ai_next;
                }
            }
        }
    }
    if end == result { EAI_NONAME } else { 0 }
}

/// Frees one node at a time, which POSIX allows, because they come from several calls.
///
/// # Safety
/// `list` must be a result of `getaddrinfo`.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_freeaddrinfo(mut list: *mut addrinfo) {
    while !list.is_null() {
        // SAFETY: A node stays valid until it is freed itself.
        unsafe {
            let next = ptr::replace(&raw mut (*list).ai_next, ptr::null_mut());
            __real_freeaddrinfo(list);
            list = next;
        }
    }
}
