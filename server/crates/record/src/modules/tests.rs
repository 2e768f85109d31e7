//! The modules of projects with usual layouts.

use super::*;

/// Creates the files, and finds the project from the folder `from`. A file that ran has its facts after colons: `view`,
/// `ran`, `model=TABLE`, `writes=TABLE` or `calls=FILE`.
fn project(files: &str, from: &str, given: &[&str]) -> Result<Project, Error> {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    let mut recorded = BTreeMap::new();
    for file in files.split_whitespace() {
        let (file, facts) = file.split_once(':').unwrap_or((file, ""));
        let values = |kind| -> BTreeSet<String> {
            facts
                .split(':')
                .filter_map(|fact| fact.strip_prefix(kind))
                .map(str::to_owned)
                .collect()
        };
        if !facts.is_empty() {
            let facts = FileFacts {
                has_view: facts.starts_with("view"),
                models: values("model="),
                written: values("writes="),
                callees: BTreeSet::from_iter(values("calls=").into_iter().map(PathBuf::from)),
                ..FileFacts::default()
            };
            recorded.insert(file.into(), facts);
        }

        let path = root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let text = match file {
            "tsconfig.json" => "{\n// \"outDir\": \"old\",\n\"outDir\": \"./compiled/\"}",
            _ if file.ends_with("__init__.py") => "",
            _ => "code",
        };
        fs::write(path, text).unwrap();
    }

    let mut project = Project::around(
        &root.join(from),
        &Vec::from_iter(given.iter().map(ToString::to_string)),
    )?;
    if !recorded.is_empty() {
        project.choose_by_facts(recorded);
    }
    Ok(project)
}

fn names(files: &str, language: Language) -> String {
    Vec::from_iter(project(files, "", &[]).unwrap().names(language)).join(" ")
}

fn module_of<'p>(project: &'p Project, file: &str) -> Option<&'p str> {
    let modules = project.choices[&Language::Node].modules.iter();
    let matching = modules.filter(|module| project.root.join(file).starts_with(&module.path));
    matching
        .max_by_key(|module| module.path.iter().count())
        .map(|module| module.name.as_str())
}

/// Each project has the features `cart` and `tax`, and no other. Words in capitals can be any name.
const LAYOUTS: [&str; 12] = [
    "APP/cart/views.py:view APP/cart/models.py:model=a APP/tax/views.py:view APP/tax/models.py:model=b APP/dates.py:ran CORE/a.py",
    "APP/cart/a.py:view APP/cart/b.py:view APP/cart/c.py:view APP/cart/models.py:model=a APP/tax/models.py:model=b",
    "cart/views.py:view cart/api.py:view cart/store.py:ran tax/views.py:view tax/api.py:view tax/store.py:ran",
    "cart/apps.py cart/views.py:view cart/api.py:view cart/forms.py cart/admin.py cart/urls.py tax/a.py:ran",
    "APP/API/ROUTES/cart.py:view APP/API/ROUTES/tax.py:view APP/crud.py:writes=carts APP/models.py:model=carts:model=b APP/seed.py",
    "API/v1/cart.py:view API/v1/tax.py:view API/v2/cart.py:view API/v2/tax.py:view",
    "API/cart.py:view API/tax.py:view ROUTES/cart.py:view ROUTES/tax.py:view STORE/cart.py:ran STORE/tax.py:ran",
    "ROUTES/cart_view.py:view ROUTES/tax_view.py:view STORE/carts.py:ran STORE/tax.py:ran STORE/base.py:ran",
    "ROUTES/cart/add.py:view ROUTES/cart/list.py:view ROUTES/tax/add.py:view ROUTES/tax/list.py:view
        STORE/cart/add.py:ran STORE/cart/list.py:ran STORE/tax/add.py:ran",
    "APP/cart/ROUTES/a.py:view APP/cart/ROUTES/b.py:view APP/tax/ROUTES/c.py:view CORE/sql.py:writes=a:writes=b",
    "API/cart.py:ran API/tax.py:ran STORE/cart.py:writes=carts STORE/tax.py:writes=taxes",
    "APP/cart/pyproject.toml APP/cart/a.py:view APP/tax/pyproject.toml APP/tax/b.py:ran CORE/a.py CORE/b.py CORE/c.py",
];

#[test]
fn features_are_found_whatever_the_other_folders_are_called() {
    let placeholders = ["APP", "API", "ROUTES", "STORE", "CORE"];
    for folders in [
        ["app", "api", "routes", "queries", "core"],
        ["zq", "bx", "mw", "ak", "yy"],
        ["utils", "models", "public", "views", "billing"],
    ] {
        for layout in LAYOUTS {
            let rename = |files: String, (old, new)| files.replace(old, new);
            let files = placeholders
                .into_iter()
                .zip(folders)
                .fold(format!("setup.py {layout}"), rename);
            assert_eq!(names(&files, Language::Python), "cart tax", "{files}");
        }
    }
}

#[test]
fn layer_that_never_ran_is_no_unused_feature() {
    let features = "setup.py cart/a.py:view tax/a.py:view mail/send.py";
    assert_eq!(
        names(&format!("{features} schema/cart.py"), Language::Python),
        "cart mail schema tax"
    );
    assert_eq!(
        names(
            &format!("{features} schema/cart.py schema/tax.py"),
            Language::Python
        ),
        "cart mail tax"
    );
}

#[test]
fn tests_and_libraries_are_no_modules() {
    let files =
        "package.json cart.py test_cart.py cart_test.py env/pyvenv.cfg env/bin/a.py .tox/a.py build/lib/a.py
        docs/conf.py migrations/a.py lib/a.js lib/b.js lib/a.test.js node_modules/x/a.js static/c.js";
    assert_eq!(names(files, Language::Python), "cart");
    assert_eq!(names(files, Language::Node), "a b");
}

#[test]
fn part_without_a_view_is_a_module_if_it_has_data_of_its_own() {
    let features = "setup.py cart/a.py:view:writes=carts tax/a.py:view:writes=taxes";
    for (facts, expected) in [
        ("ran", "cart other tax"),
        ("writes=events", "cart other tax"),
        ("writes=events:calls=cart/a.py", "cart other tax"),
        ("writes=events:calls=cart/a.py:calls=tax/a.py", "cart tax"),
        ("model=events", "cart other tax"),
        ("writes=carts", "cart tax"),
        ("model=carts:model=taxes:model=events", "cart tax"),
    ] {
        assert_eq!(
            names(&format!("{features} other/a.py:{facts}"), Language::Python),
            expected,
            "{facts}"
        );
    }
}

#[test]
fn names_are_the_shortest_unique_ones() {
    let files = "setup.py shop/mail/a.py shop/apps/mail/a.py shop/apps/cart/a.py shop/apps/pay/a.py";
    assert_eq!(names(files, Language::Python), "apps/mail cart pay shop/mail");
}

#[test]
fn compiled_typescript_belongs_to_the_module_of_its_source() {
    let files = "package.json tsconfig.json jest.config.js dist/user/a.js:view dist/article/a.js:view src/main.ts:ran src/types.d.ts src/user/a.ts src/user/a.spec.ts
        src/article/a.ts dist/main.js lib/main.js compiled/main.js";
    let project = project(files, "src/user", &[]).unwrap();
    assert_eq!(Vec::from_iter(project.names(Language::Node)), ["article", "user"]);
    for file in [
        "src/user/a.ts",
        "dist/user/a.js",
        "dist/src/user/a.js",
        "out/user/a.js",
        "compiled/user/a.js",
    ] {
        assert_eq!(module_of(&project, file), Some("user"), "{file}");
    }
    assert_eq!(module_of(&project, "build/main.js"), Some("main"));
    assert_eq!(module_of(&project, "old/main.js"), None);
}

#[test]
fn given_modules_replace_the_choice() {
    let files = "package.json src/cart/a.ts src/billing/a.ts src/tax.ts src/other/a.ts";
    let found = project(files, "src", &["cart", "pay=billing", "pay=tax.ts"]).unwrap();
    assert_eq!(Vec::from_iter(found.names(Language::Node)), ["cart", "pay"]);
    assert_eq!(module_of(&found, "dist/tax.js"), Some("pay"));
    assert!(matches!(project(files, "", &["cart"]), Err(Error::Usage(_))));
}

#[test]
fn layers_are_cut_by_the_names_that_repeat() {
    let expected = [
        ("routes/orders.js:view", "orders"),
        ("services/OrderService.js:ran", "orders"),
        ("models/order_item.js:ran", "orders"),
        ("routes/domains/profile.js:view", "domains"),
        ("models/domain.model.js:ran", "domains"),
        ("routes/wish-lists.controller.js:view", "wish-lists"),
        ("services/wishListService.js:ran", "wish-lists"),
        ("models/sql/repository_wish_list.js:ran", "wish-lists"),
        ("services/VisitService.js:ran", "visit"),
        ("models/visit.js:writes=visits", "visit"),
        ("services/base.js:ran", "services"),
        ("models/base.js:ran", "models"),
        ("utils/text.js:ran", "utils"),
    ];
    let mut project = project(
        &format!("package.json {}", expected.map(|(file, _)| file).join(" ")),
        "",
        &[],
    )
    .unwrap();
    let check = |project: &Project| {
        assert_eq!(
            expected.map(|(file, _)| (file, module_of(project, file.split(':').next().unwrap()).unwrap())),
            expected
        );
    };

    check(&project);
    assert_eq!(
        Vec::from_iter(&project.choices[&Language::Node].layers),
        ["models", "services"]
    );

    project.choose_exactly(
        &["orders", "domains", "wish-lists", "visit"].into(),
        &["models", "services", "utils"].into(),
    );
    check(&project);

    project.choose_around("orders");
    assert_eq!(
        Vec::from_iter(project.names(Language::Node)),
        ["domains", "orders", "wish-lists"]
    );
}

#[track_caller]
fn check_modules(expected: &[(&str, &str)]) {
    let files = Vec::from_iter(expected.iter().map(|(file, _)| *file)).join(" ");
    let project = project(&format!("package.json {files}"), "", &[]).unwrap();
    for (file, module) in expected {
        let path = file.split(':').next().unwrap();
        assert_eq!(module_of(&project, path), Some(*module), "{file}");
    }
}

#[test]
fn feature_with_features_in_it_keeps_its_own_files() {
    check_modules(&[
        ("app/posts/views.js:view", "posts"),
        ("app/posts/models.js:model=posts", "posts"),
        ("app/posts/forms.js:ran", "posts"),
        ("app/posts/text/links.js:ran", "posts"),
        ("app/posts/likes/views.js:view", "likes"),
        ("app/posts/likes/models.js:model=likes", "likes"),
        ("app/posts/polls/views.js:view", "polls"),
        ("app/posts/polls/models.js:model=polls", "polls"),
        ("app/people/views.js:view", "people"),
        ("app/people/models.js:model=people", "people"),
    ]);
}

#[test]
fn folder_of_views_that_are_named_after_tables_is_divided() {
    check_modules(&[
        ("routes/shop/carts.js:view", "carts"),
        ("routes/shop/coupons.js:view", "coupons"),
        ("routes/users/login.js:view", "users"),
        ("routes/pages/show.js:view", "pages"),
        ("store/shop/cart.js:model=carts", "carts"),
        ("store/users/coupon.js:model=coupons", "coupons"),
        ("store/users/account.js:model=accounts", "users"),
        ("store/pages/text.js:model=texts", "pages"),
    ]);
}

#[test]
fn patterns_make_one_module_with_a_name_and_several_without() {
    let files =
        "package.json app/routes/cart.js app/db/sql/carts/a.js app/db/tax.js jobs/mail/a.js jobs/[id]/a.js";
    let found = project(files, "", &["cart=app/**/cart*", "./jobs/*/", "page=jobs/[id]"]).unwrap();

    let modules = Vec::from_iter(
        files
            .split(' ')
            .map(|file| module_of(&found, file).unwrap_or("-")),
    );
    assert_eq!(modules, ["-", "cart", "cart", "-", "mail", "page"]);
    for pattern in ["app/*.js", "app/***"] {
        assert!(
            matches!(project(files, "", &[pattern]), Err(Error::Usage(_))),
            "{pattern}"
        );
    }
}
