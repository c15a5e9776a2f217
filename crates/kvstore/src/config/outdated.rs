//! The servers of a configuration file found a cluster. Afterwards its members change, and the file
//! does not: this says what has changed since.

use std::collections::BTreeMap;
use std::fmt;

/// How the members of a cluster differ from the servers of a configuration file. It displays as
/// the reasons: `s5 joined, s4 was removed`.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outdated {
    joined: Vec<String>,
    removed: Vec<String>,
    /// Servers that listen elsewhere, and where.
    moved: Vec<(String, String)>,
}

impl Outdated {
    /// Compares servers with members, each as its id and its address. A server that is about to be
    /// replaced by itself is listed twice.
    pub fn between<'a>(
        file: impl IntoIterator<Item = (&'a str, &'a str)>,
        members: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Option<Outdated> {
        let file: BTreeMap<&str, &str> = file.into_iter().collect();
        let mut addresses: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (id, address) in members {
            addresses.entry(id).or_default().push(address);
        }
        let is_new = |id: &&&str| !file.contains_key(**id);
        let joined = addresses.keys().filter(is_new).map(ToString::to_string).collect();
        let removed = file.keys().filter(|id| !addresses.contains_key(**id));
        let removed = removed.map(ToString::to_string).collect();
        let moved = addresses.iter().filter_map(|(id, now)| {
            let then = file.get(id)?;
            let address = now.last().filter(|_| !now.contains(then))?;
            Some((id.to_string(), address.to_string()))
        });
        let outdated = Outdated { joined, removed, moved: moved.collect() };
        let Outdated { joined, removed, moved } = &outdated;
        let is_outdated = !(joined.is_empty() && removed.is_empty() && moved.is_empty());
        is_outdated.then_some(outdated)
    }

    /// What a new version of the file is good for.
    pub fn advice(&self) -> String {
        let moved = self.moved.iter().map(|(id, _)| id.clone());
        let found: Vec<String> = self.joined.iter().cloned().chain(moved).collect();
        match found.is_empty() {
            true => format!("so that clients do not try to connect to {}", and(&self.removed)),
            false => format!("so that clients can find {}", and(&found)),
        }
    }
}

impl fmt::Display for Outdated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if !self.joined.is_empty() {
            parts.push(format!("{} joined", and(&self.joined)));
        }
        match self.removed.as_slice() {
            [] => {}
            [one] => parts.push(format!("{one} was removed")),
            more => parts.push(format!("{} were removed", and(more))),
        }
        parts.extend(self.moved.iter().map(|(id, address)| format!("{id} is at {address}")));
        f.write_str(&parts.join(", "))
    }
}

fn and(ids: &[String]) -> String {
    match ids {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::Outdated;

    const FILE: [(&str, &str); 3] = [("s1", "h:1"), ("s2", "h:2"), ("s3", "h:3")];

    fn told(members: &[(&str, &str)]) -> String {
        match Outdated::between(FILE, members.iter().copied()) {
            Some(outdated) => format!("{outdated}; {}", outdated.advice()),
            None => "up to date".to_owned(),
        }
    }

    #[test]
    fn a_file_is_outdated_by_what_changed_since() {
        assert_eq!(told(&FILE), "up to date");
        assert_eq!(
            told(&[("s1", "h:1"), ("s2", "h:2"), ("s5", "h:5")]),
            "s5 joined, s3 was removed; so that clients can find s5"
        );
        assert_eq!(
            told(&[("s1", "h:1")]),
            "s2 and s3 were removed; so that clients do not try to connect to s2 and s3"
        );
        assert_eq!(
            told(&[("s1", "h:1"), ("s2", "h:9"), ("s3", "h:3")]),
            "s2 is at h:9; so that clients can find s2"
        );
    }

    #[test]
    fn a_server_that_replaces_itself_elsewhere_has_not_moved_yet() {
        let replaced = [FILE[0], FILE[1], FILE[2], ("s3", "h:9")];
        assert_eq!(told(&replaced), "up to date");
    }
}
