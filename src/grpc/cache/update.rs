//! The method `Update`: converts its messages, and reserves memory for its response.

use prost::Message as _;
use shard_cache_proto::cache::{
    self as pb,
    update_request::{Change as WireChange, Condition as WireCondition},
    update_response::Data,
};
use tonic::{Status, metadata::MetadataMap};

use super::{CacheApi, KeyMessage};
use crate::{
    collections::flatten,
    coordinator::{Command, CommandResult, Request},
    frontend::{
        Invalid, Limits,
        convert::{
            self, Window, request, update_ttl, value, wire_duration, wire_left, wire_ttl,
            wire_version,
        },
        transit::Reservation,
    },
    grpc::{
        large_responses::with_room,
        receive::{Caller, Received},
        respond::text_or_bytes,
    },
    store::Form,
    telemetry::Op,
    update::{Change, Condition, UnchangedReason},
};

impl KeyMessage for pb::UpdateRequest {
    const OP: Op = Op::Update;
    const METHOD: &'static str = "cache.CacheService/Update";
    type Response = pb::UpdateResponse;

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        let condition = condition(self.condition, limits)?;
        let change = change(self.change.ok_or(Invalid::NoChange)?, limits)?;
        let command = Command::Update {
            what: Box::new((condition, change)),
            ttl: update_ttl(
                wire_ttl(self.ttl)?,
                wire_duration("initial_ttl", self.initial_ttl)?,
            )?,
        };
        request(
            self.key,
            command,
            self.consistency,
            false,
            self.explain,
            window,
            limits,
        )
    }

    fn response(done: CommandResult, explain: Option<Box<pb::Explain>>) -> pb::UpdateResponse {
        let updated = done.updated.as_deref().cloned().unwrap_or_default();
        let reason = updated
            .unmet
            .map(UnchangedReason::reason)
            .unwrap_or_default();
        pb::UpdateResponse {
            applied: Some(updated.unmet.is_none()),
            found: Some(done.found),
            data: done
                .hit
                .map(|hit| match text_or_bytes(convert::readable(hit)) {
                    Ok(text) => Data::Value(text),
                    Err(bytes) => Data::ValueBytes(bytes),
                }),
            reason: reason.to_owned(),
            number: updated.number,
            version: done.version.map(wire_version),
            ttl: updated.expires_in.map(wire_left),
            token: done.version.map_or(0, |version| version.stamp.raw()),
            stored: done.stored.into(),
            explain: explain.map(|explain| *explain),
        }
    }
}

fn condition(wire: Option<WireCondition>, limits: &Limits) -> Result<Condition, Invalid> {
    Ok(match wire {
        None => Condition::Always,
        Some(WireCondition::IfAbsent(value)) => {
            require_true("if_absent", value, Condition::Absent)?
        }
        Some(WireCondition::IfPresent(value)) => {
            require_true("if_present", value, Condition::Present)?
        }
        Some(WireCondition::IfVersion(version)) => Condition::Version(convert::version(version)?),
        Some(WireCondition::IfValue(text)) => {
            Condition::Value(flatten(value(text.into(), Form::Text, limits)?))
        }
        Some(WireCondition::IfValueBytes(bytes)) => {
            Condition::Value(flatten(value(bytes, Form::Bytes, limits)?))
        }
    })
}

fn change(wire: WireChange, limits: &Limits) -> Result<Change, Invalid> {
    Ok(match wire {
        WireChange::Set(text) => Change::Set(value(text.into(), Form::Text, limits)?),
        WireChange::SetBytes(bytes) => Change::Set(value(bytes, Form::Bytes, limits)?),
        WireChange::Delete(value) => require_true("delete", value, Change::Delete)?,
        WireChange::Add(number) => Change::Add(number),
        WireChange::Append(text) => Change::Append(value(text.into(), Form::Text, limits)?),
        WireChange::AppendBytes(bytes) => Change::Append(value(bytes, Form::Bytes, limits)?),
        WireChange::Touch(value) => require_true("touch", value, Change::Touch)?,
    })
}

fn require_true<T>(field: &'static str, flag: bool, result: T) -> Result<T, Invalid> {
    if flag {
        Ok(result)
    } else {
        Err(Invalid::NotTrue { field })
    }
}

impl CacheApi {
    /// Executes an update, and reserves room for its response in the memory budget for large messages
    /// ([`crate::frontend::transit`]). The response can be large, because it can contain the previous value.
    pub(in crate::grpc) async fn update_reserved(
        &self,
        caller: &Caller,
        metadata: &MetadataMap,
        received: Received<pb::UpdateRequest>,
    ) -> Result<(pb::UpdateResponse, Reservation), Status> {
        let answer = |request: pb::UpdateRequest| self.execute(metadata, request);
        let is_applied = |response: &pb::UpdateResponse| response.applied != Some(false);
        with_room(
            caller,
            received,
            pb::UpdateResponse::encoded_len,
            is_applied,
            answer,
        )
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;
    use crate::{
        coordinator::{Consistency, Degrade, Hit, Ttl, UpdateReply},
        store::Value,
        version::{Stamp, Version},
    };

    const SET: WireChange = WireChange::Set(String::new());

    fn checked(
        condition: Option<WireCondition>,
        change: Option<WireChange>,
    ) -> Result<Request, Invalid> {
        convert(pb::UpdateRequest {
            key: "k".to_owned(),
            condition,
            change,
            ..pb::UpdateRequest::default()
        })
    }

    fn convert(request: pb::UpdateRequest) -> Result<Request, Invalid> {
        let window = Window {
            arrived: Duration::ZERO,
            deadline: Duration::from_secs(1),
            update_grace_millis: 0,
            awaits_outcome: false,
        };
        let limits = Limits {
            max_value_size: 8,
            degrade: Degrade::Accept,
            ..Limits::for_tests()
        };
        request.request(window, &limits)
    }

    fn value(bytes: &'static str, form: Form) -> Value {
        Value::of_flat(Bytes::from_static(bytes.as_bytes()), form)
    }

    #[test]
    fn conditions_and_changes_are_converted() {
        let version = Version::new(Stamp::new(7, 3), 9);
        let raw = Bytes::from_static(b"v");
        let conditions = [
            (None, Condition::Always),
            (Some(WireCondition::IfAbsent(true)), Condition::Absent),
            (Some(WireCondition::IfPresent(true)), Condition::Present),
            (
                Some(WireCondition::IfVersion(wire_version(version))),
                Condition::Version(version),
            ),
            (
                Some(WireCondition::IfValue("v".to_owned())),
                Condition::Value(raw.clone()),
            ),
            (
                Some(WireCondition::IfValueBytes(raw.clone())),
                Condition::Value(raw.clone()),
            ),
        ];
        let changes = [
            (
                WireChange::Set("v".to_owned()),
                Change::Set(value("v", Form::Text)),
            ),
            (
                WireChange::SetBytes(raw.clone()),
                Change::Set(value("v", Form::Bytes)),
            ),
            (WireChange::Delete(true), Change::Delete),
            (WireChange::Add(-5), Change::Add(-5)),
            (
                WireChange::Append("v".to_owned()),
                Change::Append(value("v", Form::Text)),
            ),
            (
                WireChange::AppendBytes(raw),
                Change::Append(value("v", Form::Bytes)),
            ),
            (WireChange::Touch(true), Change::Touch),
        ];
        let of = |condition, change| {
            let request = checked(condition, Some(change)).expect("legal");
            let Command::Update { what, ttl } = request.command else {
                panic!("no update: {:?}", request.command);
            };
            assert_eq!(ttl, Ttl::Default);
            assert_eq!(request.options.consistency, Consistency::Quorum);
            assert_eq!(request.options.degrade, Degrade::Refuse);
            *what
        };
        for (wire, condition) in conditions {
            assert_eq!(
                of(wire, WireChange::Delete(true)),
                (condition, Change::Delete)
            );
        }
        for (wire, change) in changes {
            assert_eq!(of(None, wire), (Condition::Always, change));
        }
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let large = "v".repeat(9);
        let no_version = pb::Version {
            counter: 1 << 16,
            ..pb::Version::default()
        };
        for (condition, change, field) in [
            (None, None, "change"),
            (None, Some(WireChange::Delete(false)), "delete"),
            (None, Some(WireChange::Touch(false)), "touch"),
            (Some(WireCondition::IfAbsent(false)), Some(SET), "if_absent"),
            (
                Some(WireCondition::IfPresent(false)),
                Some(SET),
                "if_present",
            ),
            (
                Some(WireCondition::IfVersion(no_version)),
                Some(SET),
                "if_version",
            ),
            (
                Some(WireCondition::IfValue(large.clone())),
                Some(SET),
                "value",
            ),
            (None, Some(WireChange::Set(large.clone())), "value"),
            (None, Some(WireChange::Append(large)), "value"),
        ] {
            let refused = checked(condition, change).expect_err(field);
            assert_eq!(refused.field(), field, "{refused}");
        }
        let by_one = convert(pb::UpdateRequest {
            key: "k".to_owned(),
            change: Some(SET),
            consistency: pb::Consistency::One.into(),
            ..pb::UpdateRequest::default()
        });
        assert_eq!(by_one.expect_err("one owner"), Invalid::UpdateByOne);
    }

    #[test]
    fn a_response_says_whether_the_update_was_applied() {
        let version = Version::new(Stamp::new(7, 3), 9);
        let done = CommandResult {
            found: true,
            hit: Some(Hit {
                as_of_millis: 0,
                value: value("one", Form::Text),
                expires_in: None,
            }),
            version: Some(version),
            updated: Some(Box::new(UpdateReply {
                unmet: Some(UnchangedReason::NotANumber),
                expires_in: Some(Duration::from_millis(1500)),
                ..UpdateReply::default()
            })),
            ..CommandResult::default()
        };
        let expected = pb::UpdateResponse {
            applied: Some(false),
            found: Some(true),
            data: Some(Data::Value("one".to_owned())),
            reason: "not_a_number".to_owned(),
            version: Some(wire_version(version)),
            ttl: Some(pb::Ttl {
                seconds: 1,
                nanos: 500_000_000,
            }),
            token: (7 << 16) + 3,
            ..pb::UpdateResponse::default()
        };
        assert_eq!(pb::UpdateRequest::response(done, None), expected);
        let applied = CommandResult {
            stored: 2,
            updated: Some(Box::new(UpdateReply {
                number: Some(5),
                ..UpdateReply::default()
            })),
            ..CommandResult::default()
        };
        let expected = pb::UpdateResponse {
            applied: Some(true),
            found: Some(false),
            number: Some(5),
            stored: 2,
            ..pb::UpdateResponse::default()
        };
        assert_eq!(pb::UpdateRequest::response(applied, None), expected);
    }
}
