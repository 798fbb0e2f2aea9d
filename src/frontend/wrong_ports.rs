//! Answers for clients that have chosen the port of another protocol.

use http::{HeaderMap, header::CONTENT_TYPE};
use tonic::Status;

const NO_HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 97\r\n\r\n\
    This port is for gRPC or Redis clients. Use the node's HTTP port (--http-port, by default 8081).\n";

/// The answer of a port for gRPC or Redis clients to an HTTP/1.1 request with these headers. Like Redis, the port sends nothing,
/// unless the request names a program that can show the remedy.
pub(crate) fn answer_to_http(headers: &[u8]) -> &'static [u8] {
    const NAME: &[u8] = b"user-agent:";
    match headers
        .windows(NAME.len())
        .any(|it| it.eq_ignore_ascii_case(NAME))
    {
        true => NO_HTTP,
        false => b"",
    }
}

/// The answer of the HTTP port or the gossip port to a gRPC call for another port.
pub(crate) fn wrong_port(port: &str) -> Status {
    Status::unimplemented(format!(
        "this is the {port} port of a node: gRPC clients and --endpoint need its client port (--grpc-port, by default 8080)"
    ))
}

/// Whether the content type is gRPC with protobuf messages.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let Some(kind) = headers.get(CONTENT_TYPE) else {
        return false;
    };
    if kind == "application/grpc" {
        return true;
    }
    let kind = kind.to_str().unwrap_or_default();
    let kind = kind.split_once(';').map_or(kind, |(kind, _)| kind).trim();
    ["application/grpc", "application/grpc+proto"]
        .iter()
        .any(|known| kind.eq_ignore_ascii_case(known))
}
