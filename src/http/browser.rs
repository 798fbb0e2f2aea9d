//! Defences against web pages that make a browser send requests to a node.

use std::net::IpAddr;

use http::{HeaderMap, header, request::Parts, uri::Authority};

const FETCH_SITE: &str = "sec-fetch-site";
/// Requests that change something through the console need this header. A page of another origin can only send it after a
/// CORS preflight, which the node never approves.
pub(super) const CONSOLE_HEADER: &str = "x-shardcache-console";

/// Whether a page of another site has made a browser send a request that may change something.
pub(super) fn is_cross_site_change(request: &Parts) -> bool {
    !request.method.is_safe()
        && (request.headers.get(FETCH_SITE)).is_some_and(|it| it == "cross-site")
}

/// Whether a request has reached the node without a proxy, and under a name that no other party controls. A foreign
/// domain can resolve to a loopback address (DNS rebinding).
pub(super) fn is_direct(request: &Parts) -> bool {
    let headers = &request.headers;
    let is_local_name = |authority: &Authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
    };
    let is_local_host = |host: &[u8]| Authority::try_from(host).is_ok_and(|it| is_local_name(&it));
    let proxy_headers = ["forwarded", "x-forwarded-for", "via"];
    !proxy_headers.iter().any(|name| headers.contains_key(*name))
        && request.uri.authority().is_none_or(is_local_name)
        && (headers.get(header::HOST)).is_none_or(|host| is_local_host(host.as_bytes()))
}

pub(super) fn accepts_html(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::ACCEPT).into_iter();
    accepted
        .filter_map(|it| it.to_str().ok())
        .any(|it| it.to_ascii_lowercase().contains("text/html"))
}

/// Whether a browser has sent the request. Browsers send `Sec-Fetch-Site` only over TLS and to `localhost`. Elsewhere, the
/// `User-Agent` decides. Some programs imitate it, but they do not send `Accept-Language`.
pub(super) fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    headers.contains_key(FETCH_SITE)
        || (agent.is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"))
            && headers.contains_key(header::ACCEPT_LANGUAGE))
}
