//! etcd's command line.

#[allow(dead_code)]
pub(crate) mod names;
