//! `cleave manifests`, for the kinds of project that the manual describes. No cluster and no node is needed.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use cleave_composition::request_parts;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{CommandOutput, adding, cleave_in, plug};

struct Project(TempDir);

impl Project {
    fn empty() -> Self {
        Self(tempfile::tempdir().expect("there is a temporary folder"))
    }

    /// Returns a project with the handlers `cart` and `web`.
    fn with(config: &str) -> Self {
        let project = Self::empty();
        project.write("cleave.toml", config);
        for name in ["cart", "web"] {
            project.write(&format!("data/handlers/{name}.wasm"), adding(1, &[], name));
        }
        project
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().expect("it is in the project")).expect("the project is writable");
        fs::write(path, content).expect("the project is writable");
    }

    fn run(&self, line: &str) -> CommandOutput {
        cleave_in(self.0.path(), &Vec::from_iter(line.split(' ')))
    }

    fn manifests(&self, options: &str) -> CommandOutput {
        self.run(format!("manifests --image example.org/shop:1 {options}").trim_end())
    }

    /// Returns the files that a build of the Dockerfile copies, by their paths below `/project`.
    fn image_files(&self) -> BTreeSet<String> {
        let dockerfile = self.run("manifests --dockerfile").ok().stdout;
        let mut files = BTreeSet::new();
        for paths in dockerfile
            .lines()
            .filter_map(|line| line.strip_prefix("COPY --chown=65532:65532 "))
        {
            let [source, target]: [String; 2] = serde_json::from_str(paths).expect("two paths");
            let source = self.0.path().join(source);
            for entry in walkdir::WalkDir::new(&source) {
                let entry = entry.expect("the source exists");
                let inner = entry.path().strip_prefix(&source).expect("it is in the source");
                let path = Path::new(&target).join(inner);
                let path = path.strip_prefix("/project").expect("it is in the project");
                if !entry.file_type().is_dir() {
                    files.insert(path.display().to_string());
                }
            }
        }
        files
    }
}

/// Returns the Deployments with their names, in the order of the output.
fn deployments(yaml: &str) -> Vec<(&str, &str)> {
    let documents = yaml.split("\n---\n");
    documents
        .filter(|document| document.lines().any(|line| line == "kind: Deployment"))
        .map(|document| {
            let name = document.lines().find_map(|line| line.strip_prefix("  name: "));
            (name.expect("an object has a name"), document)
        })
        .collect()
}

fn deployment_names(yaml: &str) -> Vec<&str> {
    deployments(yaml).into_iter().map(|(name, _)| name).collect()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}

#[test]
fn exported_shop_gets_a_deployment_for_each_group() {
    let shop = Project::empty();
    shop.run("demo --export .").ok();

    let together = shop.manifests("").ok();
    assert_eq!(deployment_names(&together.stdout), ["cleave-ingress"]);
    assert_eq!(together.stderr.lines().count(), 1, "{}", together.stderr);
    assert_has(&together.stderr, &["not measured"]);
    assert!(together.stdout.starts_with(&format!("# {}", together.stderr)));

    let apart = shop.manifests("--placement apart --namespace shop").ok().stdout;
    assert_eq!(deployment_names(&apart).len(), 11);
    assert_has(
        &apart,
        &[
            "name: cleave-checkout",
            "namespace: shop",
            r#"{\"mode\":\"apart\"}"#,
        ],
    );

    let files = shop.image_files();
    assert_eq!(files.len(), 11, "{files:?}");
    assert!(files.contains("cleave.toml") && files.contains("handlers/frontend.wasm"));
}

#[test]
fn image_has_the_named_files_and_no_secret_or_data() {
    let project = Project::empty();
    let key = project.0.path().join("app/key.txt");
    project.write(
        "cleave.toml",
        format!(
            "[handler.web]\nfiles = {{ '/app' = 'app' }}\nsettings = {{ motd = 'file:motd.txt' }}\n\
             secrets = {{ api_key = 'file:{}' }}\n\
             [ingress]\nstatic = {{ '/assets' = './public' }}\n\
             [database.orders]\nurl = 'env:ORDERS_URL'\nmigrations = 'db'\n",
            key.display()
        ),
    );
    project.write("data/handlers/web.wasm", adding(1, &[], "web"));
    let wanted = [
        "app/main.py",
        "db/0001_orders.sql",
        "motd.txt",
        "public/css/site.css",
    ];
    let unwanted = [
        ".env",
        "app/.env",
        "app/key.txt",
        "db/dump.csv",
        "data/handlers/notes.txt",
    ];
    for path in wanted.into_iter().chain(unwanted).chain(["data/identity/ca.key"]) {
        project.write(path, "text");
    }
    symlink("../data/identity/ca.key", project.0.path().join("public/link")).expect("the folder is writable");

    let expected = wanted.into_iter().chain(["cleave.toml", "handlers/web.wasm"]);
    assert_eq!(
        project.image_files(),
        BTreeSet::from_iter(expected.map(str::to_owned))
    );
}

#[test]
fn image_has_a_configuration_and_each_named_folder_even_if_they_are_empty() {
    let project = Project::with("[database.orders]\nurl = 'env:ORDERS_URL'\nmigrations = 'db'\n");
    project.write("db/.gitkeep", "");
    let dockerfile = project.run("manifests --dockerfile").ok().stdout;
    assert_has(&dockerfile, &["COPY <<END /project/db/.keep\nEND\n"]);

    fs::remove_file(project.0.path().join("cleave.toml")).expect("it exists");
    let dockerfile = project.run("manifests --dockerfile").ok().stdout;
    assert_has(
        &dockerfile,
        &["FROM cleave:", "COPY <<END /project/cleave.toml\nEND\n"],
    );
}

#[test]
fn variables_are_references_to_the_secret_that_the_printed_command_creates() {
    let project = Project::with(
        "[handler.web]\nsecrets = { key = 'env:API_KEY' }\nsettings = { region = 'env:REGION', pod = 'env:POD_NAME' }\n",
    );
    let output = project.manifests("--namespace shop").ok();

    let command = "kubectl create secret generic cleave --namespace shop \
                   --from-literal=API_KEY=\"$API_KEY\" --from-literal=REGION=\"$REGION\"\n";
    assert_has(&output.stderr, &[command]);
    assert_eq!(output.stdout.matches("secretKeyRef").count(), 2);
}

#[test]
fn all_forbidding_obstacles_are_named_and_nothing_is_printed() {
    let project = Project::with(
        "[database.orders]\nurl = 'postgres://orders:hunter2@db.example/orders'\nmigrations = '../db'\n\
         [handler.web]\nsecrets = { api_key = 'file:hunter2' }\n[handler.gone]\n",
    );

    for output in [project.manifests(""), project.run("manifests --dockerfile")] {
        let output = output.failed(1);
        assert_eq!(output.stdout, "");
        assert_has(
            &output.stderr,
            &[
                "`database.orders.url` has a password",
                "`database.orders.migrations`: its path",
                "api_key` is read from a private file",
                "there is no handler `gone`",
            ],
        );
        assert!(!output.stderr.contains("hunter2"), "{}", output.stderr);
    }
}

#[test]
fn handler_with_sqlite_stays_in_the_pod_of_home_and_its_data_does_not_move() {
    let project = Project::with("[database.carts]\n[handler.cart]\ndatabases = ['carts']\n");
    project.write("data/databases/carts.db", "");

    let apart = project.manifests("--placement apart").ok();
    assert_eq!(deployment_names(&apart.stdout), ["cleave-web", "cleave-ingress"]);
    assert_has(
        &apart.stderr,
        &[
            "`cart` has a SQLite database",
            "does not move by itself (SQLite databases)",
        ],
    );

    assert_has(&project.manifests("").ok().stderr, &["home's pod also runs web"]);
}

#[test]
fn parts_of_a_composed_file_are_handlers() {
    let project = Project::empty();
    let composed = plug(&adding(1, &["prices"], "app"), &adding(2, &[], "prices"));

    project.write("data/handlers/shop.wasm", &composed);
    let whole = project.manifests("--placement apart").ok().stdout;
    assert_eq!(deployment_names(&whole), ["cleave-shop", "cleave-ingress"]);

    project.write("data/handlers/shop.wasm", request_parts(&composed));
    let parts = project.manifests("--placement apart").ok().stdout;
    assert_eq!(
        deployment_names(&parts),
        ["cleave-shop", "cleave-shop-prices", "cleave-ingress"]
    );
}

#[test]
fn project_with_builds_names_the_command_that_builds_them() {
    let project = Project::empty();
    project.write(
        "cleave.toml",
        "[dev]\nhandler = 'web'\nbuild = ['make']\ncomponent = 'web.wasm'\n",
    );
    let remedy = "cleave dev --once -o data/handlers/";
    assert_has(&project.manifests("").failed(1).stderr, &[remedy]);

    project.write("data/handlers/web.wasm", adding(1, &[], "web"));
    assert!(!project.manifests("").ok().stderr.contains(remedy));

    project.write("web.wasm", adding(2, &[], "web"));
    assert_has(
        &project.manifests("").ok().stderr,
        &["older than its sources", remedy],
    );
}

#[test]
fn run_gives_the_cut_and_the_sizes() {
    let project = Project::with("");
    let side = |name: &str, placement: Value| json!({"name": name, "placement": placement});
    let sides = [
        side("together", json!({"mode": "together"})),
        side(
            "split",
            json!({"mode": "groups", "groups": [["cart"]], "delay": "2ms"}),
        ),
    ];
    let cart = json!({"handlers": ["cart"], "cores": 1.5, "replicas": 2, "resident_bytes": 100 << 20});
    let comparison = json!({
        "sides": sides, "loads": [], "rate_limits": [], "rounds": 1, "block_ns": 1, "switch_warmup_ns": 0,
        "block_warmup_ns": 0,
    });
    let report = json!({
        "schema": 1,
        "placements": {"together": {}, "split": {}},
        "sizes": {"side": "split", "rate_per_s": 200.0, "services": [cart]},
        "plan": {
            "target": "", "server": "", "scenario": "", "arrivals": "constant", "users": 1, "seed": 1,
            "schedule_hash": "", "measurement": {"comparison": comparison},
        },
    });
    project.write("run.json", report.to_string());

    let output = project.manifests("--run run.json").ok();
    assert_has(&output.stderr, &["sized for 200 requests/s"]);
    let [("cleave-cart", cart), (_, ingress)] = deployments(&output.stdout)[..] else {
        panic!("{}", output.stdout);
    };
    assert_has(
        ingress,
        &[r#"{\"mode\":\"groups\",\"groups\":[[\"cart\"]],\"replicas\":{\"cart\":2}}"#],
    );
    assert_has(
        cart,
        &[
            "replicas: 2",
            "cpu: 750m",
            "memory: 150Mi",
            "cleave/requests: measured",
        ],
    );
}

#[test]
fn mistakes_are_refused_with_their_remedy() {
    assert_has(
        &Project::empty().manifests("").failed(1).stderr,
        &["`data/handlers` has no handlers"],
    );

    let project = Project::with("");
    assert_has(&project.run("manifests").failed(2).stderr, &["--image"]);
    assert_has(
        &project.manifests("--namespace Shop").failed(2).stderr,
        &["a to z"],
    );
    assert_has(
        &project.manifests("--namespace default").failed(2).stderr,
        &["shared namespace"],
    );

    project.write("cut.toml", "[placement]\nmode = 'groups'\ngroups = [['carts']]\n");
    assert_has(
        &project.manifests("--placement cut.toml").failed(1).stderr,
        &["did you mean `cart`?"],
    );

    project.write("data/handlers/notes.wasm", "no component");
    assert_has(
        &project.manifests("").failed(1).stderr,
        &["`data/handlers/notes.wasm`"],
    );
}
