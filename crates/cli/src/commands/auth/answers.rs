//! How users, roles and their changes are printed.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;

use kvstore::{Keys, Permission, UserInfo};
use serde_json::{Map, Value, json};

use crate::output::{Answer, json_bytes, visible};
use crate::quote::quoted;

/// A line of text, and the same as JSON.
pub(super) struct Done(pub(super) String, pub(super) Value);

impl Answer for Done {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.0)
    }

    fn json(&self) -> Value {
        self.1.clone()
    }
}

/// The name of a JSON field, and the names of all users or all roles.
pub(super) struct Names(pub(super) &'static str, pub(super) Vec<String>);

impl Answer for Names {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.1.iter().try_for_each(|name| writeln!(out, "{}", shown(name)))
    }

    fn json(&self) -> Value {
        json!({ self.0: self.1 })
    }

    fn json_lines(&self) -> Vec<Value> {
        self.1.iter().map(|name| json!({ "name": name })).collect()
    }
}

pub(super) struct User {
    pub(super) name: String,
    pub(super) info: UserInfo,
    /// The permissions of its roles, with `--detail`.
    pub(super) roles: Option<Vec<Role>>,
}

impl Answer for User {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let roles: Vec<String> = self.info.roles.iter().map(|role| shown(role)).collect();
        writeln!(out, "user      {}", shown(&self.name))?;
        writeln!(out, "password  {}", if self.info.has_password { "set" } else { "none" })?;
        let roles = if roles.is_empty() { "(none)".to_owned() } else { roles.join(", ") };
        writeln!(out, "roles     {roles}")?;
        self.roles.iter().flatten().try_for_each(|role| writeln!(out).and_then(|()| role.text(out)))
    }

    fn json(&self) -> Value {
        let UserInfo { roles, has_password, .. } = &self.info;
        let mut json = json!({ "user": self.name, "roles": roles, "has_password": has_password });
        if let (Some(object), Some(roles)) = (json.as_object_mut(), &self.roles) {
            object.insert("detail".to_owned(), roles.iter().map(Role::json).collect());
        }
        json
    }
}

pub(super) struct Role {
    pub(super) name: String,
    pub(super) permissions: Vec<Permission>,
}

impl Answer for Role {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let none = if self.permissions.is_empty() { " has no permissions" } else { "" };
        writeln!(out, "role {}{none}", shown(&self.name))?;
        self.permissions.iter().try_for_each(|permission| {
            let kind = permission.kind().to_string();
            writeln!(out, "  {kind:<9}  {}", keys_text(&permission.keys()))
        })
    }

    fn json(&self) -> Value {
        let permissions: Vec<Value> = self.permissions.iter().map(permission_json).collect();
        json!({ "role": self.name, "permissions": permissions })
    }
}

/// A name without control characters.
pub(super) fn shown(name: &str) -> String {
    visible(name.as_bytes())
}

/// The keys as `role revoke-permission` takes them.
pub(super) fn keys_text(keys: &Keys) -> String {
    // A line feed at the end of a key must not start a line that looks like a permission.
    let word = |bytes: &[u8]| quoted(OsStr::from_bytes(bytes)).replace('\n', r"'$'\n''");
    match keys {
        Keys::Key(key) => word(key),
        Keys::Prefix(prefix) => format!("--prefix {}", word(prefix)),
        Keys::Range(from, to) => {
            format!("--range {} {}", word(from), word(to.as_deref().unwrap_or_default()))
        }
        other => other.to_string(),
    }
}

pub(super) fn permission_json(permission: &Permission) -> Value {
    let mut object = Map::new();
    object.insert("access".to_owned(), permission.kind().to_string().into());
    match permission.keys() {
        Keys::Key(key) => json_bytes(&mut object, "key", &key),
        Keys::Prefix(prefix) => json_bytes(&mut object, "prefix", &prefix),
        Keys::Range(from, to) => {
            json_bytes(&mut object, "from", &from);
            to.iter().for_each(|to| json_bytes(&mut object, "to", to));
        }
        other => json_bytes(&mut object, "keys", other.to_string().as_bytes()),
    }
    object.into()
}
