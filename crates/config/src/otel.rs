//! Maps the environment variables of OpenTelemetry to fields of `telemetry.traces`. These variables override the
//! configuration file. `SHARD_CACHE_*` variables and flags override them in turn, because they are more specific.
//!
//! The OpenTelemetry specification defines these variables in "Environment Variable Specification". The OTLP library
//! itself reads the other `OTEL_EXPORTER_OTLP_*` variables, such as headers and compression.

use std::collections::BTreeMap;

use super::{
    collector_url as url,
    credentials::redact_field,
    fields::Config,
    overrides::{EnvironmentValues, variable_override, variable_problem, with_override},
};

use Conversion::{BaseUrl, Millis, Text};

/// How to convert a variable's value to that of the field.
#[derive(Clone, Copy)]
enum Conversion {
    Text,
    /// A URL for all signals, below which traces have a path of their own.
    BaseUrl,
    Millis,
    /// If the variable equals `off`, traces are disabled. If it equals `on`, nothing changes, so that one variable
    /// cannot enable traces that another variable has disabled.
    Switch {
        off: &'static str,
        on: &'static str,
        expected: &'static str,
    },
}

/// Variables with their field in `telemetry.traces` and their conversion. If several set the same field, the last one
/// has precedence.
const VARIABLES: &[(&str, &str, Conversion)] = &[
    ("OTEL_TRACES_EXPORTER", "enabled", EXPORTER_NAME),
    ("OTEL_SDK_DISABLED", "enabled", DISABLED),
    ("OTEL_EXPORTER_OTLP_ENDPOINT", "endpoint", BaseUrl),
    ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "endpoint", Text),
    ("OTEL_EXPORTER_OTLP_PROTOCOL", "protocol", Text),
    ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "protocol", Text),
    ("OTEL_EXPORTER_OTLP_CERTIFICATE", "ca_file", Text),
    ("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE", "ca_file", Text),
    (
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
        "certificate_file",
        Text,
    ),
    (
        "OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE",
        "certificate_file",
        Text,
    ),
    ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "key_file", Text),
    ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", "key_file", Text),
    ("OTEL_TRACES_SAMPLER", "sampler", Text),
    ("OTEL_TRACES_SAMPLER_ARG", "ratio", Text),
    ("OTEL_SERVICE_NAME", "service_name", Text),
    ("OTEL_RESOURCE_ATTRIBUTES", "resource_attributes", Text),
    (QUEUE_VARIABLE, "queue_spans_max", Text),
    ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "batch_spans_max", Text),
    ("OTEL_BSP_SCHEDULE_DELAY", "flush_interval", Millis),
    ("OTEL_BSP_EXPORT_TIMEOUT", "export_timeout", Millis),
    ("OTEL_EXPORTER_OTLP_TIMEOUT", "export_timeout", Millis),
    (
        "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT",
        "export_timeout",
        Millis,
    ),
];

const QUEUE_VARIABLE: &str = "OTEL_BSP_MAX_QUEUE_SIZE";

const EXPORTER_NAME: Conversion = Conversion::Switch {
    off: "none",
    on: "otlp",
    expected: "otlp or none",
};
const DISABLED: Conversion = Conversion::Switch {
    off: "true",
    on: "false",
    expected: "true or false",
};

/// Converts the OpenTelemetry variables to overrides. Each is validated together with `base`, which has the values of
/// the file.
///
/// Invalid variables are ignored with a warning, as OpenTelemetry requires. They may be meant for other programs on the
/// machine, so they must not prevent the node from starting.
pub(super) fn of_environment(
    variables: &BTreeMap<String, String>,
    base: &Config,
) -> EnvironmentValues {
    let given = |name: &str| variables.get(name).map(String::as_str);
    // If a variable disables traces, only the variables for the field `enabled` are read and validated.
    let is_off = |&(name, _, form): &(&str, &str, Conversion)| match form {
        Conversion::Switch { off, .. } => {
            given(name).is_some_and(|text| text.eq_ignore_ascii_case(off))
        }
        Text | BaseUrl | Millis => false,
    };
    let switched_off = VARIABLES.iter().any(is_off);
    let mut config = base.clone();
    let mut values = EnvironmentValues::default();
    for &(name, field, form) in VARIABLES {
        let Some(text) = given(name).filter(|_| !switched_off || field == "enabled") else {
            continue;
        };
        let path = format!("telemetry.traces.{field}");
        let shown = redact_field(&path, text);
        let value = match form.read(text) {
            Ok(None) => continue,
            Ok(Some(text)) => Ok(variable_override(name, path, &text)),
            Err(expected) => Err(format!("expected {expected}")),
        };
        match value.and_then(|value| Ok((with_override(&config, &value)?, value))) {
            Ok((updated, value)) => {
                config = updated;
                values.overrides.push(value);
            }
            Err(reason) => {
                let message = format!("`{shown}` is invalid and ignored: {reason}");
                values.ignored.push(variable_problem(name, message));
            }
        }
    }
    let traces = &config.telemetry.traces;
    if traces.batch_spans_max > traces.queue_spans_max
        && let Some(text) = given(QUEUE_VARIABLE)
    {
        // A batch must not be larger than the queue, so the batch size is lowered to the size of the queue.
        let path = "telemetry.traces.batch_spans_max".to_owned();
        values
            .overrides
            .push(variable_override(QUEUE_VARIABLE, path, text));
    }
    values
}

impl Conversion {
    /// Converts the value of a variable to the text for the field. `None` if the variable does not change the field.
    fn read(self, text: &str) -> Result<Option<String>, &'static str> {
        let lower = text.to_ascii_lowercase();
        match (self, lower.as_str()) {
            (Self::BaseUrl, _) if url::has_path(text) => Ok(Some(url::of_traces(text))),
            (Self::Text | Self::BaseUrl, _) => Ok(Some(text.to_owned())),
            (Self::Millis, _) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
                Ok(Some(format!("{text}ms")))
            }
            (Self::Millis, _) => Err("a whole number of milliseconds"),
            (Self::Switch { off, .. }, lower) if lower == off => Ok(Some("false".to_owned())),
            (Self::Switch { on, .. }, lower) if lower.split(',').any(|word| word.trim() == on) => {
                Ok(None)
            }
            (Self::Switch { expected, .. }, _) => Err(expected),
        }
    }
}
