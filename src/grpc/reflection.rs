//! gRPC server reflection, v1 and v1alpha. Both versions have the same messages.
//!
//! If a request fails, the node sends an error response and continues with the next request of the stream, because
//! tools also ask for symbols that may not exist.

use std::sync::Arc;

use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream;
use http_body::Body;
use prost::DecodeError;
use shard_cache_proto::CLIENT_DESCRIPTOR_SET;
use tonic::{Code, Status};
use tonic_reflection::pb::{
    v1::{
        self, ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse,
        ServerReflectionRequest, ServerReflectionResponse, ServiceResponse,
        server_reflection_request::MessageRequest as Question,
        server_reflection_response::MessageResponse as Response,
    },
    v1alpha,
};

use super::{descriptors::Descriptors, receive::Messages};

/// Serves the descriptors of the client port's services, and of their error details.
#[derive(Clone, Debug)]
pub(super) struct Reflected(Arc<Descriptors>);

impl Reflected {
    pub(super) fn new() -> Result<Self, DecodeError> {
        let descriptors = Descriptors::of(&[
            CLIENT_DESCRIPTOR_SET,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            v1::FILE_DESCRIPTOR_SET,
            v1alpha::FILE_DESCRIPTOR_SET,
            tonic_types::pb::FILE_DESCRIPTOR_SET,
        ])?;
        Ok(Self(Arc::new(descriptors)))
    }

    #[cfg(test)]
    pub(super) fn known(&self) -> &Descriptors {
        &self.0
    }

    /// Answers each request, in order.
    pub(super) fn responses<B>(
        self,
        questions: Messages<B>,
    ) -> impl Stream<Item = Result<ServerReflectionResponse, Status>>
    where
        B: Body<Data = Bytes, Error = Status> + Unpin,
    {
        stream::try_unfold((self, questions), async |(reflected, mut questions)| {
            let question = questions.next().await?;
            Ok(question.map(|question| (reflected.respond(question), (reflected, questions))))
        })
    }

    fn respond(&self, request: ServerReflectionRequest) -> ServerReflectionResponse {
        let answer = match &request.message_request {
            Some(question) => self.find(question),
            None => Err((Code::InvalidArgument, "the request is empty".to_owned())),
        };
        let answer = answer.unwrap_or_else(|(code, error_message)| {
            Response::ErrorResponse(ErrorResponse {
                error_code: code.into(),
                error_message,
            })
        });
        ServerReflectionResponse {
            valid_host: request.host.clone(),
            original_request: Some(request),
            message_response: Some(answer),
        }
    }

    fn find(&self, question: &Question) -> Result<Response, (Code, String)> {
        let Self(known) = self;
        let missing = |what: String| (Code::NotFound, format!("unknown {what}"));
        let file = |file: &Bytes| {
            Response::FileDescriptorResponse(FileDescriptorResponse {
                file_descriptor_proto: vec![file.to_vec()],
            })
        };
        match question {
            Question::FileByFilename(name) => {
                let found = known.file(name).map(file);
                found.ok_or_else(|| missing(format!("file `{name}`")))
            }
            Question::FileContainingSymbol(name) => {
                let found = known.file_of(name).map(file);
                found.ok_or_else(|| missing(format!("symbol `{name}`")))
            }
            // The served files declare no extensions.
            Question::FileContainingExtension(extension) => Err(missing(format!(
                "extension {} of `{}`",
                extension.extension_number, extension.containing_type
            ))),
            Question::AllExtensionNumbersOfType(name) if known.has_message(name) => Ok(
                Response::AllExtensionNumbersResponse(ExtensionNumberResponse {
                    base_type_name: name.clone(),
                    extension_number: Vec::new(),
                }),
            ),
            Question::AllExtensionNumbersOfType(name) => Err(missing(format!("message `{name}`"))),
            Question::ListServices(_) => {
                let names = known.services().iter().cloned();
                Ok(Response::ListServicesResponse(ListServiceResponse {
                    service: names.map(|name| ServiceResponse { name }).collect(),
                }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic_reflection::pb::v1::ExtensionRequest;

    use super::*;

    fn ask(question: Question) -> Result<Response, Code> {
        let reflected = Reflected::new().expect("the descriptors are compiled in");
        reflected.find(&question).map_err(|(code, _)| code)
    }

    #[test]
    fn services_their_messages_and_the_details_of_errors_are_known() {
        for symbol in [
            "cache.CacheService",
            "cache.CacheService.Get",
            "cache.GetResponse.value_bytes",
            "cache.QUORUM",
            "cache.Explain",
            "shardcache.v1.Admin",
            "grpc.health.v1.HealthCheckResponse.ServingStatus",
            "grpc.reflection.v1.ServerReflection",
            "grpc.reflection.v1alpha.ServerReflection",
            "google.protobuf.Any",
            "google.protobuf.Duration",
            "google.rpc.BadRequest.FieldViolation",
            "google.rpc.ErrorInfo",
            "google.rpc.RetryInfo",
            "google.rpc.Status",
        ] {
            let answer = ask(Question::FileContainingSymbol(symbol.to_owned()));
            assert!(
                matches!(answer, Ok(Response::FileDescriptorResponse(_))),
                "{symbol}"
            );
        }
        let file = ask(Question::FileByFilename("google/protobuf/any.proto".into()));
        assert!(matches!(file, Ok(Response::FileDescriptorResponse(_))));
        let Ok(Response::ListServicesResponse(list)) = ask(Question::ListServices(String::new()))
        else {
            unreachable!("they are listed");
        };
        let names: Vec<_> = list.service.into_iter().map(|it| it.name).collect();
        assert_eq!(
            names,
            [
                "cache.CacheService",
                "shardcache.v1.Cluster",
                "shardcache.v1.Admin",
                "grpc.health.v1.Health",
                "grpc.reflection.v1.ServerReflection",
                "grpc.reflection.v1alpha.ServerReflection",
            ]
        );
    }

    #[test]
    fn unknown_symbols_return_error_responses() {
        let other = || "other.Thing".to_owned();
        let extension = |containing_type| {
            Question::FileContainingExtension(ExtensionRequest {
                containing_type,
                extension_number: 1000,
            })
        };
        for question in [
            Question::FileByFilename(other()),
            Question::FileContainingSymbol(other()),
            extension(other()),
            extension("cache.GetRequest".to_owned()),
            Question::AllExtensionNumbersOfType(other()),
        ] {
            assert_eq!(ask(question.clone()), Err(Code::NotFound), "{question:?}");
        }
        let none = ask(Question::AllExtensionNumbersOfType(
            "cache.GetRequest".into(),
        ));
        assert!(matches!(none, Ok(Response::AllExtensionNumbersResponse(_))));
        let nothing = Reflected::new().unwrap().respond(Default::default());
        let Some(Response::ErrorResponse(error)) = nothing.message_response else {
            unreachable!("it is an error");
        };
        assert_eq!(error.error_code, i32::from(Code::InvalidArgument));
    }
}
