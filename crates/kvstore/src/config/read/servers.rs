//! Reads the `[[server]]` tables.

use super::{SERVER_KEYS, Table, http};
use crate::config::{
    ConfigError, InvalidAddress, SERVERS_MAX, ServerConfig, Url, parse_address, socket_path,
};
use crate::wire::handshake::NODE_ID_BYTES_MAX;

/// The most addresses in one key. A member can publish as many client URLs.
const ADDRESSES_MAX: usize = 16;
const MEMBER_NAME_BYTES_MAX: usize = 255;

/// Ids and addresses must differ, or servers would take each other's place.
pub(super) fn read(root: &Table<'_>) -> Result<Vec<ServerConfig>, ConfigError> {
    let remedy = "add for each server:\n[[server]]\nid = \"s1\"\naddr = \"127.0.0.1:10000\"";
    let Some((span, value)) = root.entries.get("server") else {
        return Err(root.file.error(None, "no servers are listed", remedy));
    };
    let listed = value.get_ref().as_array();
    let listed = listed.ok_or_else(|| {
        root.file.error(Some(span.clone()), "\"server\" must be an array of tables", remedy)
    })?;
    if listed.len() > SERVERS_MAX {
        let problem = format!("too many servers: {}", listed.len());
        let remedy = format!("the limit is {SERVERS_MAX}, and three or five are recommended");
        return Err(root.file.error(Some(span.clone()), problem, remedy));
    }
    let mut servers: Vec<ServerConfig> = Vec::new();
    for value in listed {
        let Some(table) = value.get_ref().as_table() else {
            return Err(root.file.error(Some(value.span()), "each server must be a table", remedy));
        };
        let server = Table::new(root.file, "[[server]]", table, &SERVER_KEYS)?;
        let place = || Some(value.span());
        let id = server.name("id", NODE_ID_BYTES_MAX)?.ok_or_else(|| {
            root.file.error(place(), "a server has no id", "add an id, for example: id = \"s1\"")
        })?;
        let address = address(&server)?.ok_or_else(|| {
            let problem = format!("server {id} has no address");
            root.file.error(
                place(),
                problem,
                "add an address, for example: addr = \"127.0.0.1:10000\"",
            )
        })?;
        if servers.iter().any(|other| other.id == id) {
            let problem = format!("two servers have the same id {id}");
            return Err(server.error("id", problem, "give each server a unique id"));
        }
        if let Some(other) = servers.iter().find(|other| other.address == address) {
            let problem = format!("{id} and {} have the same address {address}", other.id);
            return Err(server.error("addr", problem, "give each server a unique address"));
        }
        let (listen, name) = (addresses(&server, "listen")?, member_name(&server)?);
        let http = http::read_address(&server, (&id, &address), &servers)?;
        let metrics_listen = http::read_metrics_listen(&server, &id)?;
        let peer_urls = peer_urls(&server, &address)?;
        let priority = priority(&server)?;
        servers.push(ServerConfig {
            id,
            name,
            address,
            peer_urls,
            listen,
            http,
            metrics_listen,
            priority,
        });
    }
    if servers.is_empty() {
        return Err(root.file.error(Some(span.clone()), "no servers are listed", remedy));
    }
    Ok(servers)
}

pub(super) fn priority(table: &Table<'_>) -> Result<Option<u8>, ConfigError> {
    Ok(table.number("priority", 0..=u8::MAX.into())?.and_then(|it| it.try_into().ok()))
}

fn address(server: &Table<'_>) -> Result<Option<String>, ConfigError> {
    server.text("addr")?.map(|text| parse_peer(server, "addr", text)).transpose()
}

/// The addresses of a key that takes one or several.
pub(super) fn addresses(server: &Table<'_>, key: &str) -> Result<Vec<String>, ConfigError> {
    address_texts(server, key)?.into_iter().map(|text| parse_peer(server, key, text)).collect()
}

/// Reads `HOST:PORT` or `unix://PATH`.
fn parse_peer(server: &Table<'_>, key: &str, text: &str) -> Result<String, ConfigError> {
    match socket_path(text) {
        Some(_) => Ok(parse_url(server, key, text)?.address),
        None => parse(server, key, text),
    }
}

fn parse_url(server: &Table<'_>, key: &str, text: &str) -> Result<Url, ConfigError> {
    let remedy = "use a URL such as https://10.0.0.1:2380 or unix:///run/kvctl/peer.sock";
    Url::parse_peer(text).map_err(|problem| server.error(key, problem, remedy))
}

fn peer_urls(server: &Table<'_>, address: &str) -> Result<Vec<Url>, ConfigError> {
    const KEY: &str = "peer_urls";
    let urls = address_texts(server, KEY)?.into_iter().map(|text| parse_url(server, KEY, text));
    let urls = urls.collect::<Result<Vec<Url>, _>>()?;
    if !urls.is_empty() && !urls.iter().any(|url| url.is_at(address)) {
        let problem = format!("\"{KEY}\" has no URL with the server's address {address}");
        return Err(server.error(KEY, problem, "add that URL"));
    }
    Ok(urls)
}

pub(super) fn address_texts<'a>(
    server: &Table<'a>,
    key: &str,
) -> Result<Vec<&'a str>, ConfigError> {
    let texts = server.list(key)?;
    if texts.len() > ADDRESSES_MAX {
        let problem = format!("too many addresses in \"{key}\": {}", texts.len());
        return Err(server.error(key, problem, format!("the limit is {ADDRESSES_MAX}")));
    }
    Ok(texts)
}

pub(super) fn parse(server: &Table<'_>, key: &str, text: &str) -> Result<String, ConfigError> {
    parse_address(text).map_err(|InvalidAddress { problem, remedy }| {
        server.error(key, format!("\"{text}\" {problem}"), remedy)
    })
}

fn member_name(server: &Table<'_>) -> Result<Option<String>, ConfigError> {
    let Some(name) = server.text("name")? else { return Ok(None) };
    if (1..=MEMBER_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) {
        return Ok(Some(name.to_owned()));
    }
    let remedy = format!("use 1 to {MEMBER_NAME_BYTES_MAX} bytes without control characters");
    Err(server.error("name", "invalid value for \"name\"", remedy))
}
