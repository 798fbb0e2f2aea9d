//! Parser for /etc/hosts. Each line has an address and its names, and `#` starts a comment.

use std::net::SocketAddr;

use crate::interfaces;

/// Addresses of a name, in the order of the file. `name` has no trailing dot. The port is 0.
pub(crate) fn addresses(text: &[u8], name: &str) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for line in text.split(|byte| *byte == b'\n') {
        // Comments can have any encoding.
        let line = String::from_utf8_lossy(line);
        let line = line.trim_start_matches('\u{feff}');
        let entry = line.split('#').next().unwrap_or_default();
        let mut words = entry.split_ascii_whitespace();
        let Some(address) = words.next() else {
            continue;
        };
        let is_same = |word: &str| {
            let word = word.strip_suffix('.').unwrap_or(word);
            word.eq_ignore_ascii_case(name)
        };
        if words.any(is_same)
            && let Some(address) = interfaces::literal(address)
            && !found.contains(&address)
        {
            found.push(address);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_all_accepted_formats() {
        let text = b"\xef\xbb\xbf127.0.0.1\tlocalhost\r\n\
            # 10.9.9.9 node1\r\n\
            10.0.0.1 \t node1.example.com  Node1\t# the first \xe9\r\n\
            nonsense node1\n\
            10.0.0.1 node1\n\
            fd00::1 node1.\n\
            10.0.0.3 my_node node10#node1";
        let found = |name| -> Vec<String> {
            let found = addresses(text, name);
            found.iter().map(|at| at.ip().to_string()).collect()
        };
        assert_eq!(found("localhost"), ["127.0.0.1"]);
        assert_eq!(found("NODE1"), ["10.0.0.1", "fd00::1"]);
        assert_eq!(found("my_node"), ["10.0.0.3"]);
        assert!(found("node").is_empty());
        assert!(found("10.0.0.3").is_empty());
    }
}
