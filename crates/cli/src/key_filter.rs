//! The keys that `history` and `revert` select, which may be those of a namespace of Kubernetes.

use kvstore::Keys;

#[derive(Clone, Debug)]
pub(crate) struct KeyFilter {
    pub(crate) keys: Keys,
    pub(crate) namespace: Option<String>,
}

/// Splits the key of a Namespace object into the API server's prefix and the name.
pub(crate) fn split_namespace_key(key: &[u8]) -> Option<(&str, &str)> {
    let (directory, name) = str::from_utf8(key).ok()?.rsplit_once('/')?;
    Some((directory.strip_suffix("namespaces").filter(|it| it.ends_with('/'))?, name))
}

/// The field `phase` of a namespace that is being deleted, in protobuf and in JSON.
const TERMINATING: [&[u8]; 2] = [b"\x0a\x0bTerminating", b"\"phase\":\"Terminating\""];

/// Kubernetes first marks a namespace, and deletes its objects seconds later. If the marked
/// namespace were restored, it would be deleted again.
pub(crate) fn is_terminating_namespace(key: &[u8], value: &[u8]) -> bool {
    split_namespace_key(key).is_some()
        && TERMINATING.iter().any(|field| value.windows(field.len()).any(|it| it == *field))
}

/// After the prefix, the key of an object in a namespace ends with `RESOURCE/NAMESPACE/NAME`. That
/// of a custom resource outside namespaces ends with `GROUP/RESOURCE/NAME`, and a group has a dot.
fn is_in_namespace(key: &[u8], namespace: &str) -> bool {
    let mut segments = key.rsplit(|byte| *byte == b'/');
    let is_object = segments.nth(1) == Some(namespace.as_bytes())
        && segments.next().is_some_and(|resource| !resource.contains(&b'.'))
        && segments.nth(1).is_some();
    is_object || split_namespace_key(key).is_some_and(|(_, name)| name == namespace)
}

impl KeyFilter {
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key) && self.namespace.as_ref().is_none_or(|it| is_in_namespace(key, it))
    }
}

#[cfg(test)]
mod tests {
    use super::is_in_namespace;

    #[test]
    fn a_namespace_has_its_own_key_and_those_of_its_objects() {
        for (key, namespace, expected) in [
            ("/registry/namespaces/shop", "shop", true),
            ("/registry/pods/shop/web", "shop", true),
            ("/registry/services/specs/shop/web", "shop", true),
            ("/registry/example.com/widgets/shop/w", "shop", true),
            ("/registry/namespaces/shop2", "shop", false),
            ("/registry/pods/other/shop", "shop", false),
            ("/registry/clusterroles/shop", "shop", false),
            ("/registry/clusterroles/admin", "clusterroles", false),
            ("/registry/example.com/tenants/acme", "tenants", false),
            ("/registry/pods/other/web", "pods", false),
        ] {
            assert_eq!(is_in_namespace(key.as_bytes(), namespace), expected, "{key}");
        }
    }
}
