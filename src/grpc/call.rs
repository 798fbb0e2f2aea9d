//! gRPC calls, and the checks of their headers before the node reads a request message.
//!
//! A request must use gRPC over `POST`, with a supported compression and a limited amount of metadata. A wrong content
//! type or HTTP method is also reported in the HTTP status, so that clients that do not use gRPC see the error.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Method, StatusCode,
    header::{ALLOW, CONTENT_TYPE},
    request::Parts,
};
use http_body::Body;
use prost::Message;
use tonic::Status;

use super::{
    encoding::{ACCEPTED, Encoding, GRPC_ACCEPT_ENCODING},
    receive::{Caller, Messages},
    respond::{GrpcResponse, encoded, refuse},
};
use crate::{
    frontend::wrong_ports::is_grpc,
    frontend::{convert::Invalid, limits::MessageLimit, status::ApiError},
    security::Access,
};

/// Maximum size of a call's metadata in bytes: 64 KiB for applications, and 2 KiB for what client libraries add.
const METADATA_BYTES_MAX: usize = 66 * 1024;

/// Checks the headers of a call. Returns the compression of its messages, and the size of its metadata in bytes.
///
/// # Errors
/// Returns the error response for the client if the request is not a valid call.
pub(super) fn check(request: &Parts) -> Result<(Encoding, usize), Box<GrpcResponse>> {
    let headers = &request.headers;
    if !is_grpc(headers) {
        let kind = headers.get(CONTENT_TYPE);
        let received = kind.map_or("none".into(), |kind| {
            String::from_utf8_lossy(kind.as_bytes())
        });
        let message = format!(
            "gRPC requires the content type application/grpc, but the request has {received}"
        );
        return Err(rejected(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }
    if request.method != Method::POST {
        let message = "gRPC requires the method POST";
        let mut answer = rejected(StatusCode::METHOD_NOT_ALLOWED, message);
        let post = HeaderValue::from_static("POST");
        answer.headers_mut().insert(ALLOW, post);
        return Err(answer);
    }
    let size = metadata_bytes(headers);
    if size > METADATA_BYTES_MAX {
        let max = METADATA_BYTES_MAX;
        let error = ApiError::from(Invalid::LargeMetadata { size, max });
        return Err(Box::new(refuse(error.into())));
    }
    match Encoding::of(headers) {
        Some(encoding) => Ok((encoding, size)),
        None => {
            let status =
                Status::unimplemented("unsupported grpc-encoding: use identity, deflate or gzip");
            let mut answer = refuse(status);
            advertise_encodings(&mut answer);
            Err(Box::new(answer))
        }
    }
}

/// Adds the header that lists the supported compressions.
pub(super) fn advertise_encodings(answer: &mut GrpcResponse) {
    answer.headers_mut().insert(GRPC_ACCEPT_ENCODING, ACCEPTED);
}

/// Size of all header names and values, in bytes.
fn metadata_bytes(headers: &HeaderMap) -> usize {
    let fields = headers.iter();
    fields
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum()
}

fn rejected(status: StatusCode, message: impl Into<String>) -> Box<GrpcResponse> {
    let mut answer = refuse(Status::invalid_argument(message));
    *answer.status_mut() = status;
    Box::new(answer)
}

/// A gRPC call whose request messages have not been read yet.
pub(super) struct Call<B> {
    pub(super) caller: Arc<Caller>,
    pub(super) access: Access,
    pub(super) headers: HeaderMap,
    pub(super) body: B,
    pub(super) encoding: Encoding,
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Call<B> {
    /// Replaces the client's timeout.
    pub(super) fn set_timeout(&mut self, timeout: Duration) {
        let mut request = tonic::Request::new(());
        request.set_timeout(timeout);
        self.headers.extend(request.into_parts().0.into_headers());
    }

    pub(super) fn messages(self, bound: MessageLimit) -> Messages<B> {
        Messages::new(self.body, self.encoding, bound, self.caller)
    }

    /// Reads the only message of the call and passes it to `method`. Returns the encoded response.
    pub(super) async fn unary<M: Message + Default, R: Message>(
        self,
        bound: MessageLimit,
        method: impl AsyncFnOnce(M) -> Result<R, Status>,
    ) -> Result<Bytes, Status> {
        let answer = self.with_message(bound, method).await;
        answer.map(|response| encoded(&response))
    }

    /// Reads the only message of the call and passes it to `method`.
    pub(super) async fn with_message<M: Message + Default, R>(
        self,
        bound: MessageLimit,
        method: impl AsyncFnOnce(M) -> Result<R, Status>,
    ) -> Result<R, Status> {
        let (message, _room) = self.messages(bound).single().await?.into_message();
        method(message).await
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn checked(method: Method, headers: &[(&str, &str)]) -> Result<Encoding, (u16, String)> {
        let mut request = Request::builder().method(method);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let checked = check(&parts).map(|(encoding, _)| encoding);
        checked.map_err(|answer| {
            let status = answer.headers()["grpc-status"].to_str().unwrap();
            (answer.status().as_u16(), status.to_owned())
        })
    }

    #[test]
    fn only_protobuf_over_grpc_is_served() {
        for (kind, is_served) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc; charset=utf-8", true),
            ("Application/gRPC+proto;a=b", true),
            ("application/grpc+json", false),
            ("application/grpc-web", false),
            ("application/json", false),
            ("", false),
        ] {
            let answer = checked(Method::POST, &[("content-type", kind)]);
            let expected = if is_served {
                Ok(Encoding::Identity)
            } else {
                Err((415, "3".to_owned()))
            };
            assert_eq!(answer, expected, "{kind}");
        }
        assert_eq!(checked(Method::GET, &[]), Err((415, "3".to_owned())));
        let grpc = ("content-type", "application/grpc");
        assert_eq!(checked(Method::GET, &[grpc]), Err((405, "3".to_owned())));
    }

    #[test]
    fn messages_are_compressed_in_a_known_way_or_not_at_all() {
        let by = |encoding| {
            let kind = ("content-type", "application/grpc");
            checked(Method::POST, &[kind, ("grpc-encoding", encoding)])
        };
        assert_eq!(by("identity"), Ok(Encoding::Identity));
        assert_eq!(by("gzip"), Ok(Encoding::Gzip));
        assert_eq!(by("deflate"), Ok(Encoding::Deflate));
        assert_eq!(by("snappy"), Err((200, "12".to_owned())));
    }

    #[test]
    fn metadata_is_bounded() {
        let of = |size: usize| {
            let kind = ("content-type", "application/grpc");
            checked(Method::POST, &[kind, ("baggage", &"x".repeat(size))])
        };
        assert_eq!(of(64 * 1024), Ok(Encoding::Identity));
        assert_eq!(of(70 * 1024), Err((200, "3".to_owned())));
    }
}
