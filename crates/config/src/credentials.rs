//! Hides credentials in text that is printed or logged. The only value of the configuration that can have any is the
//! URL of the trace collector. All other secrets are in files.

/// The field whose value can have credentials.
const COLLECTOR: &str = "telemetry.traces.endpoint";
const REDACTED: &str = "REDACTED";
/// The value of a key whose name has one of these words is hidden. No field has such a name.
const SECRET_KEYS: [&str; 4] = ["authorization", "header", "password", "token"];

/// Hides the user, the password and the query of a URL. The URL may be invalid: it may lack the scheme, or have
/// reserved characters in the password.
#[must_use]
pub fn redact_url(url: &str) -> String {
    let before_credentials = url.split(['@', '?']).next().unwrap_or_default();
    let (scheme, rest) = url.split_at(
        before_credentials
            .find("://")
            .map_or(0, |at| at + "://".len()),
    );
    let (address, query) = match rest.split_once('?') {
        // The `?` may be part of the password, or the `@` part of the query.
        Some((_, query)) if query.contains('@') => return format!("{scheme}{REDACTED}"),
        Some((address, _)) => (address, format!("?{REDACTED}")),
        None => (rest, String::new()),
    };
    match address.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}{REDACTED}@{host}{query}"),
        None => format!("{scheme}{address}{query}"),
    }
}

/// The value of the field at `path`, without credentials.
#[must_use]
pub fn redact_field(path: &str, value: &str) -> String {
    if path == COLLECTOR {
        redact_url(value)
    } else {
        value.to_owned()
    }
}

/// Hides the credentials in a line of an invalid file, where they may be under any key.
pub(super) fn redact_line(line: &str) -> String {
    let lower = line.to_ascii_lowercase();
    let value_of = |key: &&str| {
        let at = lower.find(key)?;
        Some(at + lower[at..].find([':', '='])? + 1)
    };
    let line = match SECRET_KEYS.iter().filter_map(value_of).min() {
        // A password may itself contain such a word, so a URL before the word is hidden, too.
        Some(at) if lower[..at].contains("://") || lower[at..].contains('@') => {
            let key = line.find([':', '=']).map_or(0, |at| at + 1);
            return format!("{} {REDACTED}", &line[..key]);
        }
        Some(at) => format!("{} {REDACTED}", &line[..at]),
        None => line.to_owned(),
    };
    let (key, value) = line.split_at(
        line.find(": ")
            .filter(|at| !line[..*at].contains(['/', '@']))
            .map_or(0, |at| at + 2),
    );
    format!("{key}{}", redact_if_url(value))
}

/// Hides the credentials in the values that an error message quotes.
pub(super) fn redact_message(message: &str) -> String {
    let redact = |part: &str| {
        let value = part.trim_end_matches(['`', '"']);
        redact_if_url(value) + &part[value.len()..]
    };
    message.split_inclusive(['`', '"']).map(redact).collect()
}

fn redact_if_url(text: &str) -> String {
    if text.contains("://") || text.contains('@') {
        redact_url(text)
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_keep_only_their_address() {
        for (url, expected) in [
            ("http://collector:4317/", "http://collector:4317/"),
            (
                "http://me:hunter2@collector:4317",
                "http://REDACTED@collector:4317",
            ),
            ("https://hunter2@[::1]", "https://REDACTED@[::1]"),
            ("me:hunter2@collector:4317", "REDACTED@collector:4317"),
            ("http://me:a/b@c #d@collector", "http://REDACTED@collector"),
            ("http://me:a?b@collector", "http://REDACTED"),
            (
                "http://collector/?key=hunter2",
                "http://collector/?REDACTED",
            ),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }

    #[test]
    fn lines_keep_their_key() {
        for (line, expected) in [
            ("  port: 80 # why?", "  port: 80 # why?"),
            (
                "  endpont: me:hunter2@collector",
                "  endpont: REDACTED@collector",
            ),
            (
                "  endpoint:http://me:hunter2@collector",
                "  endpoint:http://REDACTED@collector",
            ),
            (
                "  endpoint: http://me:my-token:1@collector",
                "  endpoint: REDACTED",
            ),
            ("  Headers: {x-key: hunter2}", "  Headers: REDACTED"),
        ] {
            assert_eq!(redact_line(line), expected);
        }
    }
}
