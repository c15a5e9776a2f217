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

/// The key of an object in a namespace ends with `/RESOURCE/NAMESPACE/NAME`, after the prefix.
fn is_in_namespace(key: &[u8], namespace: &str) -> bool {
    let mut segments = key.rsplit(|byte| *byte == b'/');
    segments.nth(1) == Some(namespace.as_bytes()) && segments.nth(2).is_some()
        || split_namespace_key(key).is_some_and(|(_, name)| name == namespace)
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
            ("/registry/pods/other/web", "pods", false),
        ] {
            assert_eq!(is_in_namespace(key.as_bytes(), namespace), expected, "{key}");
        }
    }
}
