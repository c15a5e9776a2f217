//! etcd's KV service.

use crate::rpc::Routes;

pub(crate) fn routes(_routes: &mut Routes) {}
