//! Reloads the configuration (the settings) of a running node. If any part is invalid, nothing changes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde_json::Value;
use shard_cache_proto::cluster::{ConfigChange, ReloadResponse};

use super::NodeStatus;
use crate::{
    config::{self, Config, ConfigError, SecurityConfig},
    coordinator::Tuning,
    security::{SecurityError, SecuritySettings},
    telemetry::{
        LogLimiter,
        logs::{self, LogsError},
    },
};

/// Loads the current configuration of this process.
pub type ConfigSource = Box<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;

/// Interval at which the node checks the files with secrets, certificates and users. It applies changes of these files
/// without a reload command.
const FILES_INTERVAL: Duration = Duration::from_secs(10);
const LOG_LEVEL: &str = "telemetry.log_level";
/// Text for a field without a value.
const NOT_SET: &str = "not set";

/// Why the configuration was not reloaded. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    #[error("the configuration is invalid, and the previous one stays in use:\n{0}")]
    Config(#[from] ConfigError),
    #[error(
        "a file with secrets, certificates or users is invalid, and the previous content stays in use: {0}"
    )]
    Security(#[from] SecurityError),
    #[error("cannot change the log level: {0}")]
    Logs(#[from] LogsError),
    #[error("this node was started without a configuration source")]
    NoSource,
}

/// The configuration in use, and its source.
pub(in crate::node) struct Reloader {
    source: Option<ConfigSource>,
    current: Mutex<CurrentConfig>,
}

struct CurrentConfig {
    /// Every field with its value as text. The log level is the one in use, which `shard-cache node log-level` may have
    /// changed.
    fields: BTreeMap<String, String>,
    security: SecurityConfig,
}

impl Reloader {
    pub(in crate::node) fn new(config: &Config, source: Option<ConfigSource>) -> Self {
        Self {
            source,
            current: Mutex::new(CurrentConfig::of(config)),
        }
    }

    /// Every field of the configuration in use, with its value as text.
    pub(in crate::node) fn fields(&self) -> BTreeMap<String, String> {
        self.current().fields.clone()
    }

    fn current(&self) -> MutexGuard<'_, CurrentConfig> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeStatus {
    /// Whether the settings in use let clients on other machines use this node without a token or a certificate.
    pub(in crate::node) fn admits_anonymous_clients(&self) -> bool {
        let security = &self.reloader.current().security;
        security.admits_anonymous_clients(&self.config.server.bind)
    }

    /// See [`crate::node::Node::reload`].
    pub(in crate::node) fn reload_config(&self) -> Result<ReloadResponse, ReloadError> {
        let reloaded = self.apply_config();
        match &reloaded {
            Ok(reloaded) => {
                self.context
                    .metrics
                    .note_config_in_use(self.context.clock.system_millis());
                reloaded.changed.iter().for_each(log_change);
                for change in &reloaded.restart_needed {
                    let ConfigChange {
                        path,
                        before,
                        after,
                    } = change;
                    tracing::warn!(
                        path,
                        before,
                        after,
                        "the configuration has changed, but a restart is needed to apply this"
                    );
                }
                tracing::info!(
                    changed = reloaded.changed.len(),
                    restart_needed = reloaded.restart_needed.len(),
                    "reloaded the configuration"
                );
            }
            Err(error) => {
                self.context.metrics.config_reload_successful.set(0);
                tracing::error!(%error, "the configuration was rejected, and the previous one stays in use");
            }
        }
        reloaded
    }

    /// Reloads the configuration, and applies the changes that need no restart. After an error, nothing has changed.
    fn apply_config(&self) -> Result<ReloadResponse, ReloadError> {
        let mut current = self.reloader.current();
        let source = self.reloader.source.as_ref();
        let config = source.ok_or(ReloadError::NoSource)?()?;
        let security = SecuritySettings::of(&self.config.cluster.id, &config.security)?;
        let fields = fields(&config);
        let (mut changed, restart_needed) = current.differences(&fields);
        if changed.iter().any(|change| change.path == LOG_LEVEL) {
            // No step after this one may fail, because a failed reload must change nothing.
            logs::set_filter(config.telemetry.log_level.as_str())?;
        }
        changed.extend(self.apply_security(security));
        let limits = config.server.limits;
        self.admission
            .set_limits(limits.max_concurrent_requests, limits.cpu_threshold);
        self.coordinator.tune(tuning(&config));
        current.security = config.security;
        current.apply(fields);
        Ok(ReloadResponse {
            node: self.name.clone(),
            changed,
            restart_needed,
        })
    }

    /// Reloads secrets, certificates and users when their files change. Runs as long as the node.
    pub(in crate::node) async fn watch_security_files(self: Arc<Self>) {
        let (clock, log_limiter) = (&self.context.clock, LogLimiter::default());
        loop {
            clock.sleep(FILES_INTERVAL).await;
            match self.reload_security_files() {
                Ok(changes) => changes.iter().for_each(log_change),
                Err(error) => {
                    if let Some(suppressed) = log_limiter.due(clock.monotonic()) {
                        tracing::error!(%error, suppressed, "cannot use a changed file, and its previous content stays in use");
                    }
                }
            }
        }
    }

    /// Returns the changes. After an error, nothing has changed.
    fn reload_security_files(&self) -> Result<Vec<ConfigChange>, ReloadError> {
        let current = self.reloader.current();
        if !current.security.has_any() {
            return Ok(Vec::new());
        }
        let settings = SecuritySettings::of(&self.config.cluster.id, &current.security)?;
        Ok(self.apply_security(settings))
    }

    fn apply_security(&self, settings: SecuritySettings) -> Vec<ConfigChange> {
        let (renewed, opens_links) = self.security.put(settings);
        if opens_links {
            self.context.transport.renew();
        }
        let changes = renewed.into_iter().map(|renewed| ConfigChange {
            path: format!("security: {}", renewed.what),
            before: renewed.before,
            after: renewed.after,
        });
        changes.collect()
    }

    /// Sets the log filter, which is a level or a list of `tracing` directives. Returns the previous filter.
    ///
    /// # Errors
    /// If `level` is neither a level nor valid directives.
    pub(in crate::node) fn change_log_level(&self, level: &str) -> Result<String, LogsError> {
        let mut current = self.reloader.current();
        logs::set_filter(level)?;
        let before = current
            .fields
            .insert(LOG_LEVEL.to_owned(), level.to_owned());
        Ok(before.unwrap_or_default())
    }
}

fn log_change(change: &ConfigChange) {
    let ConfigChange {
        path,
        before,
        after,
    } = change;
    tracing::info!(path, before, after, "the configuration has changed");
}

impl CurrentConfig {
    fn of(config: &Config) -> Self {
        Self {
            fields: fields(config),
            security: config.security.clone(),
        }
    }

    /// The changes that need no restart, and those that do.
    fn differences(
        &self,
        fields: &BTreeMap<String, String>,
    ) -> (Vec<ConfigChange>, Vec<ConfigChange>) {
        let (mut live, mut restart_needed) = (Vec::new(), Vec::new());
        for (path, after) in fields {
            let before = self.fields.get(path).map_or(NOT_SET, String::as_str);
            if before == after {
                continue;
            }
            let list = if config::is_live(path) {
                &mut live
            } else {
                &mut restart_needed
            };
            list.push(ConfigChange {
                path: path.clone(),
                before: config::redact_field(path, before),
                after: config::redact_field(path, after),
            });
        }
        (live, restart_needed)
    }

    /// Stores the new values of the fields that can change without a restart. The other fields keep the value in use,
    /// so that the next reload again reports that they need a restart.
    fn apply(&mut self, fields: BTreeMap<String, String>) {
        let live = fields.into_iter().filter(|(path, _)| config::is_live(path));
        self.fields.extend(live);
    }
}

/// Settings of the coordinator that can change while the node runs.
pub(in crate::node) fn tuning(config: &Config) -> Tuning {
    let (hedging, default_ttl) = (config.client.hedging, config.server.cache.default_ttl);
    Tuning {
        default_ttl: (!default_ttl.is_zero()).then_some(default_ttl),
        hedge_after: hedging.enabled.then_some(hedging.timeout),
        hedge_ratio: hedging.ratio,
    }
}

fn fields(config: &Config) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    // Serialising a `Config` to JSON cannot fail.
    let tree = serde_json::to_value(config).unwrap_or_default();
    add_fields(&tree, "", &mut fields);
    fields
}

/// Adds all fields below `path` with their values as text. A list is a single value.
fn add_fields(value: &Value, path: &str, fields: &mut BTreeMap<String, String>) {
    let text = match value {
        Value::Object(below) => {
            for (name, value) in below {
                let separator = if path.is_empty() { "" } else { "." };
                add_fields(value, &format!("{path}{separator}{name}"), fields);
            }
            return;
        }
        Value::Null => NOT_SET.to_owned(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) => value.to_string(),
    };
    fields.insert(path.to_owned(), text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn current() -> CurrentConfig {
        let mut config = Config::default();
        config.telemetry.log_level = config::LogLevel::Debug;
        CurrentConfig::of(&config)
    }

    fn paths(changes: &[ConfigChange]) -> Vec<&str> {
        changes.iter().map(|change| change.path.as_str()).collect()
    }

    #[test]
    fn live_changes_are_separate_from_those_that_need_a_restart() {
        let mut config = Config::default();
        config.server.cache.default_ttl = Duration::from_secs(60);
        config.server.grpc.port = 9090;
        let (changed, restart_needed) = current().differences(&fields(&config));
        assert_eq!(paths(&changed), ["server.cache.default_ttl", LOG_LEVEL]);
        assert_eq!(changed[0].after, "1m");
        assert_eq!(changed[1].before, "debug");
        assert_eq!(paths(&restart_needed), ["server.grpc.port"]);
        assert_eq!(restart_needed[0].after, "9090");
    }

    #[test]
    fn a_changed_password_of_the_collector_is_reported_but_not_shown() {
        let with = |password: &str| {
            let mut config = Config::default();
            config.telemetry.traces.endpoint = Some(format!("http://me:{password}@collector"));
            config
        };
        let (_, changes) = CurrentConfig::of(&with("old")).differences(&fields(&with("new")));
        assert_eq!(
            [&changes[0].before, &changes[0].after],
            ["http://REDACTED@collector"; 2]
        );
    }

    #[test]
    fn changes_that_need_a_restart_are_reported_again() {
        let mut config = Config::default();
        config.client.hedging.enabled = false;
        config.client.hedging.ratio = 0.5;
        config.server.limits.max_concurrent_requests = 7;
        config.server.limits.cpu_threshold = 0.5;
        config.server.threads = 3;
        let mut current = current();
        current.apply(fields(&config));
        let (changed, restart_needed) = current.differences(&fields(&config));
        assert_eq!(paths(&changed), [""; 0]);
        assert_eq!(paths(&restart_needed), ["server.threads"]);
    }
}
