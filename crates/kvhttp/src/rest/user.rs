//! `GET /v1/user`: the caller's name and permissions, from which a client learns what it can offer.

use http::{Response, StatusCode};
use kvstore::service::{Scope, ServiceError};
use kvstore::store::Keys;
use kvstore::store::auth::Permission;
use serde_json::{Map, Value, json};

use super::context::Context;
use super::error::Error;
use super::response::{self, JSON, Output};
use crate::body::ResponseBody;
use crate::json::{json_bytes, json_key};

pub(super) async fn user(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let auth = context.call.checked_auth(Scope::AnyUser).await?;
    if !auth.is_enabled() {
        let body = json!({ "auth": false, "name": null, "root": true, "permissions": [] });
        return Ok(response::json(StatusCode::OK, &body));
    }
    let user = auth.user_of(&context.call.caller()).map_err(ServiceError::from)?;
    let (name, is_root) = (json!(user.name()), user.is_root());
    let mut output = Output::new(&context.worker);
    output.text(&format!("{{\"auth\":true,\"name\":{name},\"root\":{is_root},\"permissions\":["));
    let permissions = user.roles().filter_map(|role| auth.permissions(role)).flatten();
    for (index, permission) in permissions.enumerate() {
        output.text(if index == 0 { "" } else { "," });
        output.object(permission_json(permission)).await?;
    }
    output.text("]}\n");
    Ok(response::whole(StatusCode::OK, JSON, output.finish()?))
}

fn permission_json(permission: &Permission) -> Map<String, Value> {
    let mut object = Map::from_iter([("access".to_owned(), json!(permission.kind().to_string()))]);
    let (keys, (key, end)) = (permission.keys(), permission.etcd_range());
    // In etcd's form, the empty prefix begins with a zero byte.
    json_key(&mut object, if let Keys::Prefix(prefix) = &keys { prefix } else { key });
    match end.as_ref() {
        [] => {}
        [0] => drop(object.insert("range_end".to_owned(), Value::Null)),
        end => json_bytes(&mut object, "range_end", end),
    }
    object.insert("prefix".to_owned(), json!(matches!(keys, Keys::Prefix(_))));
    object
}
