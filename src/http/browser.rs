//! Defences against web pages that make a browser send requests to a node.

use std::net::IpAddr;

use http::{HeaderMap, header, request::Parts, uri::Authority};

use super::parameters::KeyParameters;
use crate::security::Accounts;

const FETCH_SITE: &str = "sec-fetch-site";
/// Stands for a host that is not ASCII.
const INVALID_HOST: &str = "non-ascii.invalid";
/// Requests that change something through the console need this header. A page of another origin can only send it after a
/// CORS preflight, which the node never approves.
pub(super) const CONSOLE_HEADER: &str = "x-shardcache-console";

/// Whether a page of another site has made a browser send a request that may change something.
pub(super) fn is_cross_site_change(request: &Parts) -> bool {
    let fills =
        || KeyParameters::parse(&request.method, &request.uri).is_ok_and(|it| it.fill.is_some());
    (request.headers.get(FETCH_SITE)).is_some_and(|it| it == "cross-site")
        && (!request.method.is_safe() || fills())
}

/// Whether a request has reached the node without a proxy, and under a name that no other party controls. A foreign
/// domain can resolve to a loopback address (DNS rebinding).
pub(super) fn is_direct(request: &Parts) -> bool {
    let headers = &request.headers;
    let proxy_headers = ["forwarded", "x-forwarded-for", "via"];
    !proxy_headers.iter().any(|name| headers.contains_key(*name))
        && authorities(request).all(|it| is_local_name(host_of(it)))
}

/// The host name by which a page of another site may have sent this request to a loopback address, if there is one.
///
/// Such a page either has a domain that resolves to the address (DNS rebinding), or sends a change to an address for
/// which browsers omit `Sec-Fetch-Site`, such as 0.0.0.0. A name without a dot is not a public domain, so it counts only
/// in the request of a browser.
pub(super) fn foreign_host<'a>(request: &'a Parts, accounts: &Accounts) -> Option<&'a str> {
    let headers = &request.headers;
    let is_foreign = |host: &&str| {
        !is_local_name(host)
            && (host.contains('.') || is_browser(headers))
            && !accounts.allows_host(host)
    };
    let foreign_origin = || {
        let is_unchecked = !request.method.is_safe() && !headers.contains_key(FETCH_SITE);
        let origin = headers.get(header::ORIGIN).filter(|_| is_unchecked)?;
        let origin = origin.to_str().unwrap_or(INVALID_HOST);
        let origin = origin
            .split_once("://")
            .map_or(origin, |(_, authority)| authority);
        let host = host_of(origin);
        let is_own = authorities(request).any(|it| it == origin) || accounts.allows_host(host);
        (!is_own).then_some(host)
    };
    authorities(request)
        .map(host_of)
        .find(is_foreign)
        .or_else(foreign_origin)
}

/// The authorities that a request names, in its target and in its `Host` headers.
fn authorities(request: &Parts) -> impl Iterator<Item = &str> {
    let hosts = request.headers.get_all(header::HOST).into_iter();
    let target = request.uri.authority().map(Authority::as_str);
    target
        .into_iter()
        .chain(hosts.map(|it| it.to_str().unwrap_or(INVALID_HOST)))
}

/// The host of `host` or `host:port`, without the brackets of an IPv6 address.
fn host_of(authority: &str) -> &str {
    let split = authority
        .rsplit_once(':')
        .filter(|(_, port)| port.bytes().all(|it| it.is_ascii_digit()));
    split
        .map_or(authority, |(host, _)| host)
        .trim_matches(['[', ']'])
}

/// Whether a host is an IP address, `localhost`, or a name below it. No other party controls these (RFC 6761).
fn is_local_name(host: &str) -> bool {
    let top_level = host.strip_suffix('.').unwrap_or(host).rsplit('.').next();
    top_level.is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
        || host.parse::<IpAddr>().is_ok()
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
