//! The path in the URL of a trace collector.

/// The path of traces below a collector's base URL, for OTLP over HTTP.
const TRACES_PATH: &str = "/v1/traces";

pub(super) fn has_path(url: &str) -> bool {
    url.parse::<http::Uri>()
        .is_ok_and(|it| it.scheme().is_some() && it.path() != "/")
}

/// Appends the path of traces, unless the URL already ends with it.
pub(super) fn of_traces(base: &str) -> String {
    let (address, query) = base.split_at(base.find('?').unwrap_or(base.len()));
    let address = address.trim_end_matches('/').trim_end_matches(TRACES_PATH);
    format!("{address}{TRACES_PATH}{query}")
}
