//! `kvctl status` and `kvctl health`.
