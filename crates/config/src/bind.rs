//! `server.bind`: the addresses that a node listens on. Accepts the notations of other servers: `::`, `[::]`,
//! `0.0.0.0`, `*`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Deserializer, de::Error};

use super::{characters, lists};

/// Default of `server.bind`.
pub(super) const DEFAULT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// All addresses, IPv4 included.
const ALL: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
const ALL_OF_IPV4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Parses one address or a list. An empty list means [`DEFAULT`].
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<IpAddr>, D::Error> {
    let given: Vec<BindAddress> = lists::one_or_many(deserializer)?;
    let given: Vec<_> = given.into_iter().map(|BindAddress(ip)| ip).collect();
    Ok(if given.is_empty() {
        vec![DEFAULT]
    } else {
        distinct(&given)
    })
}

struct BindAddress(IpAddr);

impl<'de> Deserialize<'de> for BindAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        address(&text).map(Self).ok_or_else(|| {
            let reason = "expected an IP address, such as 127.0.0.1, or :: for all addresses";
            D::Error::custom(format_args!("`{text}`; {reason}"))
        })
    }
}

fn address(text: &str) -> Option<IpAddr> {
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(text);
    if bare == "*" {
        return Some(ALL);
    }
    let ip: IpAddr = bare.parse().ok()?;
    Some(ip.to_canonical())
}

/// Removes duplicates, and addresses that a wildcard in the list includes. Binding the same port on both the wildcard
/// and such an address would fail.
fn distinct(given: &[IpAddr]) -> Vec<IpAddr> {
    if given.contains(&ALL) {
        return vec![ALL];
    }
    let has_all_of_ipv4 = given.contains(&ALL_OF_IPV4);
    let mut distinct = Vec::with_capacity(given.len());
    for ip in given {
        let ip = if has_all_of_ipv4 && ip.is_ipv4() {
            ALL_OF_IPV4
        } else {
            *ip
        };
        if !distinct.contains(&ip) {
            distinct.push(ip);
        }
    }
    distinct
}

/// Quotes addresses that YAML misreads: it takes the colon at the end of `::` for a mapping, and `*` for an alias. A
/// list without brackets, such as `0.0.0.0,::`, is quoted as a whole. Returns the changed text of the file, or `None`
/// if nothing needs quotes.
pub(super) fn quoted(text: &str) -> Option<String> {
    let is_around = |letter: char| letter.is_ascii_whitespace() || "[],".contains(letter);
    let mut quoted = String::with_capacity(text.len() + 4);
    for line in text.split_inclusive('\n') {
        let (content, comment) = characters::split_comment(line);
        if let Some((before, list, after)) = split_bare_list(content) {
            quoted.push_str(&format!("{before}\"{list}\"{after}{comment}"));
            continue;
        }
        for word in content.split_inclusive(is_around) {
            let bare = word.trim_end_matches(is_around);
            if bare == "*" || (bare.ends_with(':') && bare.parse::<Ipv6Addr>().is_ok()) {
                quoted.push_str(&format!("\"{bare}\"{}", &word[bare.len()..]));
            } else {
                quoted.push_str(word);
            }
        }
        quoted.push_str(comment);
    }
    (quoted != text).then_some(quoted)
}

/// Splits a line `key: value` into the text before the value, the value and the text after it. Returns `None` unless
/// the value is an unquoted list of addresses without brackets.
fn split_bare_list(line: &str) -> Option<(&str, &str, &str)> {
    if line.contains(['"', '\'', '{', '}', '\\']) {
        return None;
    }
    let (_, value) = line.split_once(": ")?;
    let list = value.trim();
    let elements = || list.split(',').map(str::trim);
    // Tells a YAML list from addresses in brackets: in the list `[::1, ::]`, the first element has an opening bracket
    // but no closing one.
    let is_bare = elements().all(|element| element.starts_with('[') == element.ends_with(']'));
    let has_address = elements().any(|element| address(element).is_some());
    if !list.contains(',') || !is_bare || !has_address {
        return None;
    }
    let (line, after) = line.split_at(line.trim_end().len());
    Some((line.strip_suffix(list)?, list, after))
}

#[cfg(test)]
mod tests {
    use serde::de::{IntoDeserializer as _, value};

    use super::*;

    fn read(text: &str) -> Result<Vec<String>, value::Error> {
        let ips: Result<_, value::Error> = deserialize(text.into_deserializer());
        ips.map(|ips| ips.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_wildcard_replaces_the_addresses_that_it_includes() {
        for text in [
            "::",
            "[::]",
            "*",
            "0.0.0.0,::",
            "::, 0.0.0.0",
            "[::],[::]",
            "0:0:0:0:0:0:0:0",
            "127.0.0.1,::,::1,10.0.0.5",
        ] {
            assert_eq!(read(text).unwrap(), ["::"], "{text}");
        }
        for (text, distinct) in [
            ("0.0.0.0,127.0.0.1", vec!["0.0.0.0"]),
            ("10.0.0.5,::1,0.0.0.0", vec!["0.0.0.0", "::1"]),
            ("10.0.0.5,10.0.0.5,[::1]", vec!["10.0.0.5", "::1"]),
            ("::ffff:0.0.0.0", vec!["0.0.0.0"]),
            ("", vec!["127.0.0.1"]),
        ] {
            assert_eq!(read(text).unwrap(), distinct, "{text}");
        }
    }

    #[test]
    fn yaml_wildcards_are_quoted() {
        for (text, expected) in [
            ("bind: ::\n", "bind: \"::\"\n"),
            ("bind: [::]", "bind: [\"::\"]"),
            (
                "bind: [0.0.0.0, ::] # ::\n",
                "bind: [0.0.0.0, \"::\"] # ::\n",
            ),
            ("  - *\r\n", "  - \"*\"\r\n"),
            ("bind: 2001:db8::\n", "bind: \"2001:db8::\"\n"),
            (
                "  bind: 0.0.0.0,:: # all\r\n",
                "  bind: \"0.0.0.0,::\" # all\r\n",
            ),
            ("bind: *, ::1", "bind: \"*, ::1\""),
            ("bind: [::],[::1]\n", "bind: \"[::],[::1]\"\n"),
            (
                "{bind: [::, ::1], threads: 3}\n",
                "{bind: [\"::\", ::1], threads: 3}\n",
            ),
        ] {
            assert_eq!(quoted(text).as_deref(), Some(expected), "{text}");
        }
        assert_eq!(quoted("bind: [::1, '::'] # *\n"), None);
    }

    #[test]
    fn invalid_addresses_are_rejected_with_the_accepted_form() {
        for text in ["localhost", "[::", "[]", "10.0.0.5:8080"] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(text) && error.contains("::"), "{error}");
        }
    }
}
