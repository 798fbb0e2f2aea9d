//! Atomic updates.

use std::time::Duration;

use shard_cache_proto::cache::{UpdateRequest, UpdateResponse, update_request, update_response};

use crate::{
    client::{CallTarget, Client, Explained, explained},
    error::ClientError,
    node::Cache,
    request::{CallOptions, Ttl, Value, Version, expires_in},
};

/// An atomic update of a key: a change, and optionally a condition for it.
///
/// An update has at most one condition. If you call several `if_` methods, the last one counts. Execute the update with
/// [`Client::update`].
///
/// ```
/// use std::time::Duration;
/// use shard_cache_client::{Ttl, Update, Value};
///
/// // Only the first client succeeds. The value expires after a minute.
/// let claim = Update::set(Value::from("me")).if_absent().ttl(Ttl::After(Duration::from_secs(60)));
/// let count = Update::add(1);
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    condition: Option<update_request::Condition>,
    change: update_request::Change,
    ttl: Ttl,
    /// Whether `ttl` applies only to a new value.
    is_ttl_initial: bool,
}

impl Update {
    const fn new(change: update_request::Change) -> Self {
        Self {
            condition: None,
            change,
            ttl: Ttl::Default,
            is_ttl_initial: false,
        }
    }

    /// Stores a value.
    #[must_use]
    pub fn set(value: Value) -> Self {
        Self::new(match value {
            Value::Text(text) => update_request::Change::Set(text),
            Value::Bytes(bytes) => update_request::Change::SetBytes(bytes),
        })
    }

    /// Deletes the value.
    #[must_use]
    pub const fn delete() -> Self {
        Self::new(update_request::Change::Delete(true))
    }

    /// Adds `number` to the value, a 64-bit signed integer stored as decimal text. A missing value counts as 0.
    #[must_use]
    pub const fn add(number: i64) -> Self {
        Self::new(update_request::Change::Add(number))
    }

    /// Appends to the value. A missing value counts as empty.
    #[must_use]
    pub fn append(value: Value) -> Self {
        Self::new(match value {
            Value::Text(text) => update_request::Change::Append(text),
            Value::Bytes(bytes) => update_request::Change::AppendBytes(bytes),
        })
    }

    /// Sets the time to live of an existing value, and keeps the value.
    #[must_use]
    pub const fn touch() -> Self {
        Self::new(update_request::Change::Touch(true))
    }

    /// Applies the change only if the key has no value.
    #[must_use]
    pub fn if_absent(self) -> Self {
        self.on(update_request::Condition::IfAbsent(true))
    }

    /// Applies the change only if the key has a value.
    #[must_use]
    pub fn if_present(self) -> Self {
        self.on(update_request::Condition::IfPresent(true))
    }

    /// Applies the change only if the value has this version, for example from [`Read::version`](crate::Read::version).
    ///
    /// When a node completes another update that was interrupted, it may store an unchanged value under a new version.
    /// The condition then fails although the value is the same. If your update is not applied, but `Updated::value` is
    /// still the value that you expect, retry with `Updated::version`.
    #[must_use]
    pub fn if_version(self, version: Version) -> Self {
        self.on(update_request::Condition::IfVersion(version.into()))
    }

    /// Applies the change only if the value equals `value`. Text and bytes are equal if their bytes are.
    #[must_use]
    pub fn if_value(self, value: Value) -> Self {
        self.on(match value {
            Value::Text(text) => update_request::Condition::IfValue(text),
            Value::Bytes(bytes) => update_request::Condition::IfValueBytes(bytes),
        })
    }

    /// Sets the time to live of the value. Ignored by [`delete`](Self::delete).
    ///
    /// Without this call, an update keeps the expiry of an existing value. If the update creates the value or is a
    /// `touch`, it uses the node setting `server.cache.default_ttl`.
    #[must_use]
    pub const fn ttl(mut self, ttl: Ttl) -> Self {
        (self.ttl, self.is_ttl_initial) = (ttl, false);
        self
    }

    /// Sets the time to live only if the update creates the value, as for a counter of a fixed window. Replaces
    /// [`ttl`](Self::ttl).
    #[must_use]
    pub const fn initial_ttl(mut self, ttl: Ttl) -> Self {
        (self.ttl, self.is_ttl_initial) = (ttl, true);
        self
    }

    fn on(mut self, condition: update_request::Condition) -> Self {
        self.condition = Some(condition);
        self
    }

    fn into_wire(self, key: &str, options: &CallOptions, explain: bool) -> UpdateRequest {
        let ttl = match self.change {
            update_request::Change::Delete(_) => None,
            update_request::Change::Set(_)
            | update_request::Change::SetBytes(_)
            | update_request::Change::Add(_)
            | update_request::Change::Append(_)
            | update_request::Change::AppendBytes(_)
            | update_request::Change::Touch(_) => self.ttl.to_wire(),
        };
        UpdateRequest {
            key: key.to_owned(),
            condition: self.condition,
            change: Some(self.change),
            ttl: ttl.filter(|_| !self.is_ttl_initial),
            initial_ttl: ttl.filter(|_| self.is_ttl_initial),
            consistency: options.consistency.to_wire(),
            explain,
        }
    }
}

/// The result of an update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Updated {
    /// Whether the change was applied. If not, the key is unchanged, and `reason` tells why.
    pub applied: bool,
    /// Whether the key had a value before the update.
    pub found: bool,
    /// The value before the update. If the update was not applied, this is the current value. `None` after a successful
    /// `add`, `append` or `touch`.
    pub value: Option<Value>,
    /// Why the update was not applied: `condition`, `not_a_number`, `overflow` or `too_large`. Empty if it was applied.
    ///
    /// `condition` means that the condition was not met. `not_a_number` and `overflow` concern `add`. `too_large` means
    /// that the result of `append` would exceed the node setting `server.cache.max_value_size`.
    pub reason: String,
    /// The new number after `add`, or the new length in bytes after `append`.
    pub number: Option<i64>,
    /// Version of the key after the update. `None` if the update was not applied and no version of the key is known.
    pub version: Option<Version>,
    /// Remaining time to live of the value after the update. `None` if it does not expire, or if the key has no value.
    pub ttl: Option<Duration>,
    /// Fencing token: a number that increases with every change of the key. Send it with writes to a protected
    /// resource, and reject lower tokens there.
    pub token: u64,
    /// Number of owners that had stored the change when the node responded.
    pub stored: u32,
}

impl TryFrom<UpdateResponse> for Updated {
    type Error = ClientError;

    fn try_from(wire: UpdateResponse) -> Result<Self, ClientError> {
        let applied = wire
            .applied
            .ok_or(ClientError::bad_answer("the field `applied` is missing"))?;
        let found = wire
            .found
            .ok_or(ClientError::bad_answer("the field `found` is missing"))?;
        Ok(Self {
            applied,
            found,
            value: wire.data.map(|data| match data {
                update_response::Data::Value(text) => Value::Text(text),
                update_response::Data::ValueBytes(bytes) => Value::Bytes(bytes),
            }),
            reason: wire.reason,
            number: wire.number,
            version: wire.version.map(Into::into),
            ttl: wire.ttl.map(expires_in),
            token: wire.token,
            stored: wire.stored,
        })
    }
}

impl Client {
    /// Updates a key atomically, as an [`Update`] describes: compare-and-set, counters, appends.
    ///
    /// An update whose condition is not met is not an error: see [`Updated::applied`]. The consistency level must be
    /// `QUORUM` or `ALL`, and [`CallOptions::degrade`] has no effect.
    ///
    /// ```no_run
    /// # use shard_cache_client::{CallOptions, Client, ClientError, Update};
    /// # async fn example(client: Client) -> Result<(), ClientError> {
    /// let visits = client.update("visits", Update::add(1), &CallOptions::default()).await?;
    /// println!("{:?}", visits.number);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`ClientError`]. If [`ClientError::outcome`] is `Unknown`, the change may still take effect. In that case,
    /// retry only if applying the change twice does no harm.
    pub async fn update(
        &self,
        key: &str,
        update: Update,
        options: &CallOptions,
    ) -> Result<Updated, ClientError> {
        self.update_one(key, update, options, false).await.outcome
    }

    /// Same as [`Self::update`], but also returns how the node executed the update.
    pub async fn update_explained(
        &self,
        key: &str,
        update: Update,
        options: &CallOptions,
    ) -> Explained<Updated> {
        self.update_one(key, update, options, true).await
    }

    async fn update_one(
        &self,
        key: &str,
        update: Update,
        options: &CallOptions,
        explain: bool,
    ) -> Explained<Updated> {
        let message = update.into_wire(key, options, explain);
        let send = async |mut cache: Cache, request| cache.update(request).await;
        let answer = self.call(CallTarget::one("UPDATE", key), message, options, send);
        explained(answer.await, |answer| answer.explain.take().map(Into::into))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use shard_cache_proto::cache::{
        self,
        update_request::{Change, Condition},
    };

    use super::*;

    fn wire(update: Update) -> UpdateRequest {
        update.into_wire("k", &CallOptions::default(), false)
    }

    #[test]
    fn text_and_bytes_keep_their_form_in_requests() {
        let bytes = || Value::from(Bytes::from_static(b"x"));
        let text = || Value::from("x");
        for (update, condition, change) in [
            (
                Update::set(text()).if_value(text()),
                Condition::IfValue("x".to_owned()),
                Change::Set("x".to_owned()),
            ),
            (
                Update::set(bytes()).if_value(bytes()),
                Condition::IfValueBytes("x".into()),
                Change::SetBytes("x".into()),
            ),
            (
                Update::append(text()).if_present(),
                Condition::IfPresent(true),
                Change::Append("x".to_owned()),
            ),
            (
                Update::append(bytes()).if_absent(),
                Condition::IfAbsent(true),
                Change::AppendBytes("x".into()),
            ),
        ] {
            let wire = wire(update);
            assert_eq!(wire.condition, Some(condition));
            assert_eq!(wire.change, Some(change));
        }
    }

    #[test]
    fn the_last_condition_counts_and_deletes_ignore_the_ttl() {
        let version = Version {
            millis: 1,
            counter: 2,
            writer: 3,
        };
        let life = Ttl::After(Duration::from_secs(7));
        let add = wire(Update::add(-1).ttl(life).if_absent().if_version(version));
        let expected = cache::Version {
            millis: 1,
            counter: 2,
            writer: 3,
        };
        assert_eq!(add.condition, Some(Condition::IfVersion(expected)));
        assert_eq!(add.change, Some(Change::Add(-1)));
        assert_eq!(add.ttl.map(|ttl| ttl.seconds), Some(7));
        assert_eq!(wire(Update::touch()).condition, None);
        assert_eq!(wire(Update::delete().ttl(life)).ttl, None);
    }
}
