//! Translates the aliases in a log filter, such as `server`, which stands for all crates of the server.

/// The crate of each module below `server::`. A module with the name of its crate is the root of it.
const CRATES: [(&str, &[&str]); 12] = [
    ("cleave_sqlite", &["db"]),
    ("cleave_transport", &["transport"]),
    ("cleave_runtime", &["runtime"]),
    ("cleave_router", &["router", "edges"]),
    ("cleave_placement", &["placement", "cluster"]),
    ("cleave_broker", &["queue", "state", "transactions"]),
    ("cleave_traces", &["traces", "logs"]),
    ("cleave_spans", &["otlp"]),
    ("cleave_ingress", &["https"]),
    ("cleave_api", &["load_tests", "map"]),
    ("cleave_node", &["node"]),
    ("cleave_config", &["config"]),
];

/// Other names of crates. A name can stand for several.
const ALIASES: [(&str, &[&str]); 9] = [
    ("cleave_core", &["cleave_call", "cleave_common"]),
    ("cleave_db", &["cleave_sqlite"]),
    ("cleave_http", &["cleave_ingress", "cleave_api"]),
    ("cleave_node::config", &["cleave_config"]),
    ("cleave_sql", &["cleave_handler_sql"]),
    ("cleave_storage", &["cleave_broker"]),
    ("cleave_traces::otlp", &["cleave_spans::otlp"]),
    ("messaging", &["cleave_queue_engines"]),
    ("server::http", &["cleave_ingress", "cleave_api"]),
];

/// Returns the filter with the real targets: `server=info` becomes `cleave=info`, which is a prefix of all crates.
pub fn translate(filter: &str) -> String {
    let directives = filter.split(',').map(|directive| {
        let (target, rest) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
        for (alias, names) in ALIASES {
            if let Some(below) = target.strip_prefix(alias)
                && (below.is_empty() || below.starts_with("::"))
            {
                let directives: Vec<_> = names.iter().map(|name| format!("{name}{below}{rest}")).collect();
                return directives.join(",");
            }
        }

        match target.strip_prefix("server::") {
            Some(path) => real_target(path) + rest,
            None if target == "server" => format!("cleave{rest}"),
            None => directive.to_owned(),
        }
    });
    directives.collect::<Vec<_>>().join(",")
}

fn real_target(path: &str) -> String {
    let (module, below) = path.split_at(path.find("::").unwrap_or(path.len()));
    match CRATES.iter().find(|(_, modules)| modules.contains(&module)) {
        Some((name, _)) if name.strip_prefix("cleave_") == Some(module) => format!("{name}{below}"),
        Some((name, _)) => format!("{name}::{path}"),
        None => match module {
            "cli" => format!("cleave::{path}"),
            "blobs" => "cleave_runtime::host::blobstore".to_owned(),
            _ => format!("cleave_common::{path}"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_stands_for_its_crates() {
        for (given, real) in [
            (
                "warn,server=info,messaging=info",
                "warn,cleave=info,cleave_queue_engines=info",
            ),
            ("server", "cleave"),
            (
                "cleave_sql=off,cleave_sqlite",
                "cleave_handler_sql=off,cleave_sqlite",
            ),
            ("cleave_storage::queue=debug", "cleave_broker::queue=debug"),
            ("server::transport::peer=debug", "cleave_transport::peer=debug"),
            ("server::node[span]=trace", "cleave_node[span]=trace"),
            (
                "server::queue::consumer=debug",
                "cleave_broker::queue::consumer=debug",
            ),
            ("server::clock=off", "cleave_common::clock=off"),
            (
                "debug,cleave_http=info,servers=off",
                "debug,cleave_ingress=info,cleave_api=info,servers=off",
            ),
        ] {
            assert_eq!(translate(given), real);
        }
    }
}
