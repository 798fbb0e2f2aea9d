//! The files that a node contributes to `shard-cache debug bundle`. They contain no keys, values or secrets.

use std::time::Duration;

use shard_cache_proto::cluster::{DiagnosticFile, DiagnosticsResponse};

use super::status::NodeStatus;
use crate::{
    clock::BoxFuture,
    config::redact_field,
    frontend::ClusterQueries as _,
    telemetry::{Format, recent_logs},
};

impl NodeStatus {
    pub(super) fn diagnostic_files(&self, cpu_profile: Duration) -> BoxFuture<DiagnosticsResponse> {
        let metrics = self.context.metrics.render(&self.scrape(), Format::Classic);
        let fields = self.reloader.fields().into_iter();
        let config =
            fields.map(|(path, value)| format!("{path}: {}\n", redact_field(&path, &value)));
        let mut files = vec![
            ("metrics.txt", Ok(metrics.into_bytes())),
            ("config.txt", Ok(String::from_iter(config).into_bytes())),
            ("log.txt", Ok(recent_logs::text())),
        ];
        let (node, debugging) = (self.name.clone(), self.debugging.get().cloned());
        Box::pin(async move {
            if let Some(debugging) = debugging {
                files.extend(debugging.profiles(cpu_profile).await);
            }
            let files = files.into_iter().map(|(name, content)| DiagnosticFile {
                name: name.to_owned(),
                error: content.as_ref().err().cloned().unwrap_or_default(),
                content: content.unwrap_or_default().into(),
            });
            DiagnosticsResponse {
                node,
                files: files.collect(),
            }
        })
    }
}
