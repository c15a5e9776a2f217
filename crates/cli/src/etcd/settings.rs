//! The values that were given for etcd's flags, each with the place where the user wrote it.

use std::collections::BTreeMap;
use std::fmt::Display;

use kvstore::config::{HttpUrl, Url};

use super::flags::Flag;
use super::own_settings::OwnSettings;
use super::values::Value;
use crate::failure::Failure;

/// The value of one flag.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) flag: Flag,
    pub(super) value: Value,
    /// How messages refer to it: as a flag, a variable, or a key in a file.
    pub(super) source: String,
}

/// Everything that the user has set.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    by_flag: BTreeMap<&'static str, Setting>,
    pub(super) own: OwnSettings,
}

impl Setting {
    pub(super) fn parse(flag: Flag, text: &str, source: String) -> Result<Setting, Failure> {
        match Value::parse(flag.kind, text) {
            Ok(value) => Ok(Setting { flag, value, source }),
            Err(expected) => {
                let shown = text.get(..text.floor_char_boundary(100)).unwrap_or_default();
                Err(Failure::usage(format!("{source}: invalid value {shown:?}"))
                    .hint(format!("use {expected}")))
            }
        }
    }

    /// Whether it is neither empty nor false.
    pub(super) fn is_set(&self) -> bool {
        self.value != Value::Bool(false) && self.value != Value::Text(String::new())
    }
}

impl Settings {
    /// Adds a setting, and returns the one that it replaces.
    pub(super) fn insert(&mut self, setting: Setting) -> Option<Setting> {
        self.by_flag.insert(setting.flag.name, setting)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Setting> {
        self.by_flag.values()
    }

    pub(super) fn get(&self, name: &str) -> Option<&Setting> {
        debug_assert!(super::flags::find(name).is_some(), "{name} is not a flag");
        self.by_flag.get(name)
    }

    /// Whether the flag was given, and is neither empty nor false.
    pub(super) fn is_set(&self, name: &str) -> bool {
        self.get(name).is_some_and(Setting::is_set)
    }

    /// An empty text counts as unset.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        match &self.get(name)?.value {
            Value::Text(text) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    /// An integer, or a duration in nanoseconds.
    pub(super) fn number(&self, name: &str) -> Option<i128> {
        match self.get(name)?.value {
            Value::Integer(number) => Some(number),
            Value::Nanoseconds(number) => Some(number.into()),
            _ => None,
        }
    }

    /// The items of a comma-separated list.
    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        let items = self.text(name).unwrap_or_default().split(',');
        items.map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// The distinct peer URLs of a list.
    pub(super) fn urls(&self, name: &str) -> Result<Vec<Url>, Failure> {
        self.parsed_urls(name, Url::parse_peer)
    }

    /// The distinct URLs of a list that may also have Unix sockets and port 0.
    pub(super) fn client_urls(&self, name: &str) -> Result<Vec<HttpUrl>, Failure> {
        self.parsed_urls(name, |text| match Url::parse(text) {
            Ok(url) => Ok(url.into()),
            Err(error) => HttpUrl::parse(text).ok().filter(|it| it.scheme.is_some()).ok_or(error),
        })
    }

    fn parsed_urls<T: PartialEq>(
        &self,
        name: &str,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<Vec<T>, Failure> {
        const URLS_MAX: usize = 64;
        let items = self.list(name);
        if items.len() > URLS_MAX {
            return Err(self.error(name, format!("too many URLs (limit {URLS_MAX})")));
        }
        let mut urls = Vec::new();
        for item in items {
            let url = parse(item).map_err(|problem| self.error(name, problem))?;
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        Ok(urls)
    }

    /// How messages refer to a flag, also to one that was not given.
    pub(super) fn source(&self, name: &str) -> String {
        self.get(name).map_or_else(|| format!("--{name}"), |setting| setting.source.clone())
    }

    /// A sentence about a flag.
    pub(super) fn about(&self, name: &str, text: impl Display) -> String {
        format!("{}: {text}", self.source(name))
    }

    pub(super) fn error(&self, name: &str, problem: impl Display) -> Failure {
        Failure::usage(self.about(name, problem))
    }
}
