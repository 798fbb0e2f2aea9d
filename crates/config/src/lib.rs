//! Configuration of a node: parsed and validated once, into typed values.
//!
//! Precedence: defaults < file < `OTEL_*` variables < `SHARD_CACHE_*` variables < flags. All nodes of a cluster need
//! the same `cluster.id`, `cluster.slots`, `cluster.key_hash`, `cluster.replication_factor` and `client.quorum`.
//!
//! To add a field, add one entry to the module `fields`, with the field's documentation, format and default.
//!
//! Every [`Config`] that [`load()`] returns has passed the validation in the module `check`.

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

mod advertise;
mod bind;
mod characters;
mod check;
mod collector_url;
mod credentials;
mod durations;
pub mod environment;
mod error;
mod example;
mod fields;
mod file;
mod forms;
mod lists;
mod load;
pub mod machine;
mod otel;
mod overrides;
mod reference;
mod rules;
mod salvage;
mod sections_macro;
mod service_links;
mod startup_warnings;
mod text;
mod tree;
mod units;
mod unknown_variables;

pub use advertise::Advertise;
pub use check::agent_config;
pub use credentials::{redact_field, redact_url};
pub use durations::format_duration;
pub use durations::{parse_duration, parse_timeout};
pub use error::{ConfigError, Origin, Problem};
pub use example::{example, print, print_with_origins};
pub use fields::{
    BackgroundConfig, CacheConfig, ClientConfig, ClusterConfig, Config, Console, DebugConfig,
    DegradeConfig, Eviction, Exposure, GossipConfig, GossipProfile, GrpcConfig, HandoffConfig,
    HedgingConfig, HintsConfig, HttpConfig, Isolation, KeyHash, LimitsConfig, LinkKind, LogFormat,
    LogLevel, NodeConfig, OnLoss, OnStop, PeerConfig, PersistenceConfig, Policy, QuorumConfig,
    Reads, RepairConfig, SecurityConfig, SecurityMode, ServerConfig, SyncPolicy, TelemetryConfig,
    TombstonesConfig, TracesConfig, TracesProtocol, TracesSampler,
};
pub use forms::parse_boolean;
pub use load::{Loaded, Sources, load, load_system, of_text};
pub use overrides::Override;
pub use reference::{is_live, short_names};
pub use rules::LOG_BYTES_MIN;
pub use salvage::salvage;
pub use startup_warnings::startup_warnings;
pub use text::{TextError, is_blank_document, read_pem, read_text};
pub use units::{format_size, parse_size};
pub use unknown_variables::unknown_variables;
