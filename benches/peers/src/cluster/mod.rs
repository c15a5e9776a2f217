//! Starts the servers of kvctl and etcd for the sections `restart`, `scale` and `watch`.

pub(crate) mod process;
pub(crate) mod servers;
pub(crate) mod system;
pub(crate) mod tools;
