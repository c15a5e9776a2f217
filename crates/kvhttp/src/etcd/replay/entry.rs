//! The requests in the normal entries of etcd's log, from etcd 3.4 to 3.7.

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::etcd::DeepTxn;
use crate::pb::etcdserverpb as pb;

/// etcd's `InternalRaftRequest`.
#[derive(Message)]
pub(super) struct RaftRequest {
    #[prost(message, optional, tag = "100")]
    pub(super) header: Option<Header>,
    /// `None` if the kind of request is unknown.
    #[prost(
        oneof = "Body",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1012, 1013, 1100, 1101, 1102, 1103, \
                1104, 1105, 1106, 1107, 1200, 1201, 1202, 1203, 1204, 1300, 1301, 1302"
    )]
    pub(super) body: Option<Body>,
}

/// The user who made a request, and the auth revision at which that user was authenticated.
#[derive(Message)]
pub(super) struct Header {
    #[prost(string, tag = "2")]
    pub(super) username: String,
    #[prost(uint64, tag = "3")]
    pub(super) auth_revision: u64,
}

/// The variants that hold `Unread` change nothing that a takeover keeps.
#[derive(Oneof)]
pub(super) enum Body {
    #[prost(message, tag = "2")]
    V2(V2Request),
    #[prost(message, tag = "3")]
    Range(Unread),
    #[prost(message, tag = "4")]
    Put(pb::PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(DeepTxn),
    #[prost(message, tag = "7")]
    Compaction(pb::CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "11")]
    LeaseCheckpoint(Unread),
    #[prost(message, tag = "1000")]
    AuthEnable(pb::AuthEnableRequest),
    #[prost(message, tag = "1011")]
    AuthDisable(pb::AuthDisableRequest),
    #[prost(message, tag = "1012")]
    Authenticate(Unread),
    #[prost(message, tag = "1013")]
    AuthStatus(Unread),
    #[prost(message, tag = "1100")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1102")]
    UserGet(Unread),
    #[prost(message, tag = "1103")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1106")]
    UserList(Unread),
    #[prost(message, tag = "1107")]
    RoleList(Unread),
    #[prost(message, tag = "1200")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1202")]
    RoleGet(Unread),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    #[prost(message, tag = "1300")]
    ClusterVersion(ClusterVersion),
    #[prost(message, tag = "1301")]
    MemberAttributes(SetAttributes),
    #[prost(message, tag = "1302")]
    DowngradeInfo(Unread),
}

#[derive(Message)]
pub(super) struct Unread {}

/// The fields of an entry whose effect is not reliably in the database.
#[derive(PartialEq, Message)]
pub(super) struct Outside {
    /// A request of the v2 API, or its method.
    #[prost(bytes = "bytes", optional, tag = "2")]
    v2: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1301")]
    attributes: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "10")]
    alarm: Option<Bytes>,
}

/// A request of the v2 API. Up to etcd 3.5 it is also a whole entry, and the form in which members
/// publish their attributes.
#[derive(Message)]
pub struct V2Request {
    /// The HTTP method, or `SYNC` or `QGET`.
    #[prost(bytes = "bytes", tag = "2")]
    pub method: Bytes,
    /// The path in the v2 store. The keys of clients are below `/1`.
    #[prost(bytes = "bytes", tag = "3")]
    pub path: Bytes,
    /// The new value.
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    /// Whether it creates or deletes a directory.
    #[prost(bool, tag = "5")]
    pub is_directory: bool,
    /// The value that the key must have, unless this is empty.
    #[prost(bytes = "bytes", tag = "6")]
    pub previous_value: Bytes,
    /// The index of the v2 store at which the key must have been modified, unless this is 0.
    #[prost(uint64, tag = "7")]
    pub previous_index: u64,
    /// Whether the key must exist, or must not exist.
    #[prost(bool, optional, tag = "8")]
    pub must_exist: Option<bool>,
    /// When the key expires, in nanoseconds since 1970, unless this is 0.
    #[prost(int64, tag = "9")]
    pub expiration_ns: i64,
    /// Whether it deletes the contents of a directory.
    #[prost(bool, tag = "12")]
    pub is_recursive: bool,
    /// Whether it changes only the expiration.
    #[prost(bool, tag = "17")]
    pub is_refresh: bool,
}

impl V2Request {
    /// Decodes the data of an entry, if that is a client's write of v2 keys.
    #[must_use]
    pub fn key_write(data: &Bytes) -> Option<V2Request> {
        let is_write = |it: &V2Request| matches!(&*it.method, b"PUT" | b"POST" | b"DELETE");
        let whole = V2Request::decode(data.clone()).ok()?;
        // `Body::V2` has the same tag as `method`.
        let request =
            if is_write(&whole) { whole } else { V2Request::decode(whole.method).ok()? };
        let is_key = request.path == "/1" || request.path.starts_with(b"/1/");
        (is_write(&request) && is_key).then_some(request)
    }
}

#[derive(Message)]
pub(super) struct ClusterVersion {
    #[prost(string, tag = "1")]
    pub(super) version: String,
}

#[derive(Message)]
pub(super) struct SetAttributes {
    #[prost(uint64, tag = "1")]
    pub(super) member: u64,
    #[prost(message, optional, tag = "2")]
    pub(super) attributes: Option<Attributes>,
}

/// What a member publishes about itself. The v2 form has it as JSON.
#[derive(Message, serde::Deserialize)]
#[serde(default)]
pub struct Attributes {
    /// Its `--name`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its `--advertise-client-urls`.
    #[prost(string, repeated, tag = "2")]
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
}
