//! Deletes a key with a plain Delete, if an older member keeps an atomic update from doing so.

use crate::{
    coordinator::{CommandResult, Coordinator, RequestError, Unavailable},
    update::NotUpdated,
};

impl Coordinator {
    /// Completes a deletion whose atomic update has failed with `error`. `plain` executes a plain Delete of the key.
    ///
    /// # Errors
    /// `error`, unless an older member has caused it. Otherwise that of `plain`.
    pub async fn delete_after<E: From<RequestError>>(
        &self,
        error: RequestError,
        plain: impl AsyncFnOnce() -> Result<CommandResult, E>,
    ) -> Result<CommandResult, E> {
        match error {
            RequestError::Unavailable(Unavailable::Update(NotUpdated::OldMember)) => plain().await,
            // Without receipts, a concurrent update can leave the outcome unknown. A plain Delete then removes the key, even if
            // the update has taken effect.
            RequestError::Unknown { .. } if !self.supports_receipts() => {
                repeated_delete(error.into(), plain().await)
            }
            error => Err(error.into()),
        }
    }
}

/// The result of a deletion whose update has the `unknown` outcome, after a plain Delete. The update had found a value. If
/// the Delete has failed, the update may still take effect.
fn repeated_delete<E>(unknown: E, plain: Result<CommandResult, E>) -> Result<CommandResult, E> {
    let done = plain.map_err(|_| unknown)?;
    Ok(CommandResult {
        found: true,
        ..done
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_deletion_may_be_applied_if_its_retry_is_refused() {
        let unknown = || RequestError::Unknown {
            stored: 1,
            needed: 2,
        };
        let no_quorum = Unavailable::NoQuorum {
            reachable: 1,
            owners: 3,
            needed: 2,
        };
        let error = repeated_delete(unknown(), Err(no_quorum.into())).unwrap_err();
        assert!(matches!(error, RequestError::Unknown { .. }), "{error}");
        assert!(
            repeated_delete(unknown(), Ok(CommandResult::default()))
                .unwrap()
                .found
        );
    }
}
