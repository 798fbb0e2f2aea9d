//! Warnings about variables that a node ignores although they are probably meant for it.
//!
//! For example, `SHARD_CACHE_SEEDS` and `SHARDCACHE_SEED` are misspellings of `SHARD_CACHE_SEED`. `SHARD_CACHE_TTL` is
//! read only by client commands such as `shard-cache set`.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    environment::{self, FILE_VARIABLE, PREFIX},
    error::Problem,
    overrides::{NESTED_PREFIX, nested_path, nested_variable, variable_problem},
    reference::{self, short_names},
    service_links::is_service_link,
};

/// Pairs of a name that other programs use for a setting and the variable to suggest for it. The name is in lower case
/// without separators. The variable lacks the prefix `SHARD_CACHE_`.
const SYNONYMS: [(&str, &str); 19] = [
    ("address", "BIND"),
    ("host", "BIND"),
    ("listen", "BIND"),
    ("join", "SEED"),
    ("nodes", "SEED"),
    ("peers", "SEED"),
    ("clustername", "CLUSTER_ID"),
    ("hostname", "NODE_NAME"),
    ("port", "GRPC_PORT"),
    ("node", "NODE_NAME"),
    ("nodeid", "NODE_NAME"),
    ("debug", "LOG_LEVEL"),
    ("verbose", "LOG_LEVEL"),
    ("tls", "_SECURITY__CERTIFICATE_FILE"),
    ("tlscert", "_SECURITY__CERTIFICATE_FILE"),
    ("tlscertfile", "_SECURITY__CERTIFICATE_FILE"),
    ("tlskey", "_SECURITY__KEY_FILE"),
    ("tlskeyfile", "_SECURITY__KEY_FILE"),
    ("tlsca", "_SECURITY__CLIENT_CA_FILE"),
];

/// Variables that only client commands read, each with the node's configuration field that has a similar meaning.
const CLIENT_VARIABLES: [(&str, &str); 3] = [
    ("SHARD_CACHE_TTL", "server.cache.default_ttl"),
    ("SHARD_CACHE_CERTIFICATE_FILE", "security.certificate_file"),
    ("SHARD_CACHE_USERS_FILE", "security.users_file"),
];

/// Lowest Jaro-Winkler similarity (0 to 1) at which a known variable is suggested for an unknown one. Abbreviations
/// such as `CERT_FILE` reach 0.84, so they get a suggestion.
const SIMILARITY_MIN: f64 = 0.83;

const UNKNOWN_VARIABLE: &str = "unknown variable";

/// Warnings about unknown variables that begin with `SHARD_CACHE_` or a misspelling of it, with suggestions. A variable
/// is known if it sets a field of a node, or if it is in `of_commands`, the variables that set flags of commands.
pub fn unknown_variables(of_commands: &BTreeSet<String>) -> Vec<Problem> {
    let (variables, misspelt) = (environment::variables(), environment::misspelt());
    find_unknown(&variables, &misspelt, of_commands)
}

/// Warnings about variables that only client commands read, if the similar field of the node is not set.
pub(super) fn client_variables(
    variables: &BTreeMap<String, String>,
    is_set: impl Fn(&str) -> bool,
) -> Vec<Problem> {
    let set = CLIENT_VARIABLES
        .iter()
        .filter(|(name, path)| variables.contains_key(*name) && !is_set(path));
    let problem = |(name, path): &(&str, &str)| {
        let message = "only client commands read this variable".to_owned();
        let mut problem = variable_problem(name, message);
        problem.suggestion = Some(nested_variable(path));
        problem
    };
    set.map(problem).collect()
}

/// Finds the unknown variables.
///
/// Those in `misspelt` have a misspelt prefix. They may belong to another program, so they are reported only if
/// correcting the prefix gives a variable that a command or a node reads.
fn find_unknown(
    variables: &BTreeMap<String, String>,
    misspelt: &BTreeMap<String, String>,
    of_commands: &BTreeSet<String>,
) -> Vec<Problem> {
    let names = Names::new(of_commands);
    let is_unknown = |(name, text): &(&String, &String)| {
        name.starts_with(PREFIX)
            // Unknown fields are errors, which `overrides` reports.
            && !name.starts_with(NESTED_PREFIX)
            && !names.known.contains(*name)
            && !is_service_link(name, text, variables)
    };
    let unknown = variables.iter().filter(is_unknown);
    let misspelt_known = misspelt.iter().filter_map(|(name, text)| {
        let right = environment::corrected_name(name)?;
        // No warning if the correct variable has the same value: a script may have copied `SHARDCACHE_SEED` to
        // `SHARD_CACHE_SEED`.
        let is_passed_on = variables.get(&right) == Some(text);
        if !names.is_known(&right) || is_passed_on || is_service_link(name, text, misspelt) {
            return None;
        }
        let mut problem = variable_problem(name, UNKNOWN_VARIABLE.to_owned());
        problem.suggestion = Some(right);
        Some(problem)
    });
    let problem = |(name, _): (&String, &String)| {
        let mut problem = variable_problem(name, UNKNOWN_VARIABLE.to_owned());
        problem.suggestion = names.nearest(name);
        if problem.suggestion.is_none() {
            problem
                .message
                .push_str(": `shard-cache config example` lists all fields");
        }
        problem
    };
    unknown.map(problem).chain(misspelt_known).collect()
}

/// Known variables, and names that users may try for them.
struct Names {
    known: BTreeSet<String>,
    /// Pairs of a name that users may try, in lower case without separators, and the variable to suggest for it. More
    /// likely names come first.
    aliases: Vec<(String, String)>,
}

impl Names {
    fn new(of_commands: &BTreeSet<String>) -> Self {
        let mut known = of_commands.clone();
        known.insert(FILE_VARIABLE.to_owned());
        known.extend(short_names().map(|short| short.variable));
        let bare = |variable: &String| without_separators(variable.trim_start_matches(PREFIX));
        let mut aliases: Vec<_> = known
            .iter()
            .map(|name| (bare(name), name.clone()))
            .collect();
        let synonyms = SYNONYMS.iter();
        aliases.extend(synonyms.map(|(name, of)| ((*name).to_owned(), format!("{PREFIX}{of}"))));
        for path in reference::fields() {
            let short = short_names().find(|short| short.path == path);
            let variable = short.map_or_else(|| nested_variable(path), |short| short.variable);
            // `server.cache.max_memory` is also found as `cache.max_memory` and as `max_memory`.
            let starts = path.match_indices('.').map(|(dot, _)| dot + 1);
            let names = std::iter::once(0).chain(starts);
            aliases
                .extend(names.map(|start| (without_separators(&path[start..]), variable.clone())));
        }
        Self { known, aliases }
    }

    /// Whether a command or a node reads a variable.
    fn is_known(&self, name: &str) -> bool {
        self.known.contains(name)
            || nested_path(name).is_some_and(|path| reference::is_field(&path))
    }

    fn nearest(&self, unknown: &str) -> Option<String> {
        let unknown = without_separators(unknown.trim_start_matches(PREFIX));
        let names = self.aliases.iter().map(|(name, _)| name.as_str());
        let nearest = if names.clone().any(|name| name == unknown) {
            unknown.as_str()
        } else {
            let nearest = reference::nearest(&unknown, names)?;
            let similarity = strsim::jaro_winkler(&unknown, nearest);
            (similarity >= SIMILARITY_MIN).then_some(nearest)?
        };
        let mut aliases = self.aliases.iter();
        let (_, variable) = aliases.find(|(name, _)| name == nearest)?;
        Some(variable.clone())
    }
}

fn without_separators(name: &str) -> String {
    name.replace(['_', '.'], "").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suggestions(variables: &[(&str, &str)]) -> Vec<(String, Option<String>)> {
        let variables = variables.iter();
        let variables = variables.map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        let (misspelt, variables) =
            variables.partition(|(name, _)| environment::corrected_name(name).is_some());
        let of_commands = ["SHARD_CACHE_ENDPOINT", "SHARD_CACHE_TIMEOUT"].map(str::to_owned);
        let found = find_unknown(&variables, &misspelt, &of_commands.into());
        let named = found.into_iter().map(|problem| {
            let message = problem.to_string();
            let name = message.trim_start_matches("environment variable ");
            let name = name.split(':').next().unwrap_or_default().to_owned();
            (name, problem.suggestion)
        });
        named.collect()
    }

    #[test]
    fn an_unknown_variable_is_reported_with_a_suggestion() {
        for (wrong, right) in [
            ("SEEDS", "_SEED"),
            ("CLUSTER_SEEDS", "_SEED"),
            ("PEERS", "_SEED"),
            ("BIND_ADDRESS", "_BIND"),
            ("CLUSTER_NAME", "_CLUSTER_ID"),
            ("LOGLEVEL", "_LOG_LEVEL"),
            ("SERVER_GRPC_PORT", "_GRPC_PORT"),
            ("PORT", "_GRPC_PORT"),
            ("NAME", "_NODE_NAME"),
            ("CONFIG_FILE", "_CONFIG"),
            ("ENDPOINTS", "_ENDPOINT"),
            ("MAX_MEMORY", "__SERVER__CACHE__MAX_MEMORY"),
            ("CAPACITY", "__SERVER__CACHE__CAPACITY"),
            ("SERVER__CACHE__CAPACITY", "__SERVER__CACHE__CAPACITY"),
            ("DEFAULT_TTL", "__SERVER__CACHE__DEFAULT_TTL"),
            ("REPLICATION_FACTOR", "__CLUSTER__REPLICATION_FACTOR"),
            ("NODE_ID", "_NODE_NAME"),
            ("DEBUG", "_LOG_LEVEL"),
            ("TLS_CERT", "__SECURITY__CERTIFICATE_FILE"),
            ("TLS_CERTIFICATE", "__SECURITY__CERTIFICATE_FILE"),
            ("TLS_KEY_FILE", "__SECURITY__KEY_FILE"),
        ] {
            let name = format!("SHARD_CACHE_{wrong}");
            let expected = (name.clone(), Some(format!("SHARD_CACHE{right}")));
            assert_eq!(suggestions(&[(&name, "1")]), [expected]);
        }
        for name in ["SHARD_CACHE_XYZZY", "SHARD_CACHE_REGION"] {
            assert_eq!(suggestions(&[(name, "1")]), [(name.to_owned(), None)]);
        }
    }

    #[test]
    fn a_misspelt_prefix_is_reported_if_the_corrected_variable_exists() {
        for (wrong, right) in [
            ("SHARDCACHE_SEED", "SHARD_CACHE_SEED"),
            ("shard_cache_seed", "SHARD_CACHE_SEED"),
            ("shardcache_endpoint", "SHARD_CACHE_ENDPOINT"),
            (
                "SHARDCACHE__SERVER__THREADS",
                "SHARD_CACHE__SERVER__THREADS",
            ),
        ] {
            let expected = (wrong.to_owned(), Some(right.to_owned()));
            assert_eq!(suggestions(&[(wrong, "1"), (right, "2")]), [expected]);
            assert_eq!(suggestions(&[(wrong, "1"), (right, "1")]), []);
        }
        let of_others = [
            ("SHARDCACHE_VERSION", "1"),
            ("SHARDCACHE__NO__FIELD", "1"),
            ("SHARDCACHE_GRPC_PORT", "tcp://10.0.0.1:8080"),
        ];
        assert_eq!(suggestions(&of_others), []);
    }

    #[test]
    fn known_variables_and_those_of_other_containers_are_not_reported() {
        let variables = [
            ("SHARD_CACHE_SEED", "a:1"),
            ("SHARD_CACHE_CONFIG", "node.yaml"),
            ("SHARD_CACHE_TIMEOUT", "1s"),
            ("SHARD_CACHE_SERVICE_HOST", "10.0.0.1"),
            ("SHARD_CACHE_SERVICE_PORT_GRPC", "8080"),
            ("SHARD_CACHE_PORT", "tcp://10.0.0.1:8080"),
            ("SHARD_CACHE_PORT_8080_TCP_ADDR", "10.0.0.1"),
            ("SHARD_CACHE_NAME", "/web/shard-cache"),
            ("SHARD_CACHE_ENV_PATH", "/bin"),
            ("SHARD_CACHE__SERVER__THREADS", "1"),
            ("OTEL_SERVICE_NAME", "a"),
        ];
        assert_eq!(suggestions(&variables), []);
    }
}
