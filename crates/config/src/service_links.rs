//! Recognises variables that Kubernetes and Docker create for other containers. For a Service or linked container named
//! `shard-cache-grpc`, their names begin with `SHARD_CACHE_GRPC_`. They can therefore collide with a node's own
//! variables, such as `SHARD_CACHE_GRPC_PORT`.

use std::collections::BTreeMap;

/// Whether a variable describes another container, such as `SHARD_CACHE_GRPC_PORT=tcp://10.0.0.1:8080`.
pub(super) fn is_service_link(
    name: &str,
    text: &str,
    variables: &BTreeMap<String, String>,
) -> bool {
    let is_service = name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT");
    // Docker creates `_NAME` and `_ENV_` variables, and always a `_PORT` for the same container.
    let has_docker_port = |container: &str| {
        let port = variables.get(&format!("{container}_PORT"));
        port.is_some_and(|port| is_address(port))
    };
    let is_container_name = || {
        let container = name.strip_suffix("_NAME");
        let is_path = text.starts_with('/') && text.matches('/').count() == 2;
        is_path && container.is_some_and(has_docker_port)
    };
    let is_container_environment = || {
        let mut ends = name.match_indices("_ENV_");
        ends.any(|(end, _)| has_docker_port(&name[..end]))
    };
    is_service
        || (name.ends_with("_PORT") && is_address(text))
        || is_port_detail(name)
        || is_container_name()
        || is_container_environment()
}

fn is_address(text: &str) -> bool {
    let schemes = ["tcp://", "udp://", "sctp://"];
    schemes.iter().any(|scheme| text.starts_with(scheme))
}

/// Whether a name has the form `..._PORT_8080_TCP`, possibly with a suffix.
fn is_port_detail(name: &str) -> bool {
    name.split("_PORT_").skip(1).any(|rest| {
        let number = rest.split('_').next().unwrap_or_default();
        number.parse::<u16>().is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_other_containers_are_recognised() {
        let of_docker = [
            ("SHARD_CACHE_PORT", "tcp://172.17.0.5:8080"),
            ("SHARD_CACHE_PORT_8080_TCP", "tcp://172.17.0.5:8080"),
            ("SHARD_CACHE_PORT_8080_TCP_ADDR", "172.17.0.5"),
            ("SHARD_CACHE_NAME", "/web/shard-cache"),
            ("SHARD_CACHE_ENV_PATH", "/usr/bin"),
        ];
        let of_users = [
            ("SHARD_CACHE_NODE_NAME", "/rack1/node2"),
            ("SHARD_CACHE_NODE_ENV_X", "1"),
            ("SHARD_CACHE_GRPC_PORT", "8080"),
            ("SHARD_CACHE_SEED", "tcp://10.0.0.1:8080"),
        ];
        let all = of_docker.iter().chain(&of_users);
        let all = all.map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        let all: BTreeMap<_, _> = all.collect();
        let links = all
            .iter()
            .filter(|(name, text)| is_service_link(name, text, &all));
        let mut links: Vec<_> = links.map(|(name, _)| name.as_str()).collect();
        let mut expected = of_docker.map(|(name, _)| name);
        links.sort_unstable();
        expected.sort_unstable();
        assert_eq!(links, expected);
    }
}
