//! The modules of projects with usual layouts.

use super::*;

/// Creates the files, and finds the project from the folder `from`.
fn project(files: &str, from: &str, given: &[&str]) -> Result<Project, Error> {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    for file in files.split_whitespace() {
        let path = root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let text = match file {
            "tsconfig.json" => "{\n// \"outDir\": \"old\",\n\"outDir\": \"./compiled/\"}",
            _ if file.ends_with("__init__.py") => "",
            _ => "code",
        };
        fs::write(path, text).unwrap();
    }
    Project::around(
        &root.join(from),
        &Vec::from_iter(given.iter().map(ToString::to_string)),
    )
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

#[test]
fn folder_with_most_files_is_replaced() {
    let files = "setup.py docs/conf.py sandbox/urls.py tests/a.py src/oscar/__init__.py src/oscar/core/loading.py
        src/oscar/static/a.js src/oscar/apps/basket/models.py src/oscar/apps/basket/views.py src/oscar/apps/order/models.py
        src/oscar/apps/order/migrations/a.py src/oscar/apps/order/migrations/b.py src/oscar/apps/offer/models.py";
    assert_eq!(names(files, Language::Python), "basket offer order");
    assert_eq!(names(files, Language::Node), "");
}

#[test]
fn only_app_of_a_django_project_stays_whole() {
    let files = "requirements.txt manage.py site/settings.py site/wsgi.py books/admin.py books/apps.py books/models.py
        books/views.py";
    assert_eq!(names(files, Language::Python), "books");
}

#[test]
fn layers_and_settings_are_no_features() {
    let files = ".git/HEAD src/setup.py src/allocation/config.py src/allocation/adapters/orm.py src/allocation/domain/a.py
        src/allocation/domain/b.py src/allocation/domain/c.py env/pyvenv.cfg env/bin/a.py .tox/a.py build/lib/a.py";
    assert_eq!(names(files, Language::Python), "");
}

#[test]
fn files_of_a_flat_project_are_modules() {
    let files = "package.json app.py cart.py test_cart.py cart_test.py lib/a.js lib/b.js lib/a.test.js node_modules/x/a.js";
    assert_eq!(names(files, Language::Python), "cart");
    assert_eq!(names(files, Language::Node), "a b");
}

#[test]
fn names_are_the_shortest_unique_ones() {
    let files = "setup.py shop/mail/a.py shop/apps/mail/a.py shop/apps/cart/a.py shop/apps/pay/a.py";
    assert_eq!(names(files, Language::Python), "apps/mail cart pay shop/mail");
}

#[test]
fn compiled_typescript_belongs_to_the_module_of_its_source() {
    let files = "package.json tsconfig.json jest.config.js src/main.ts src/types.d.ts src/user/a.ts src/user/a.spec.ts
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
fn features_are_found_in_their_containers_and_in_workspaces() {
    let rest = "package.json knexfile.js scripts/a.js common/a.js common/b.js common/c.js database/pool.js database/retry.js";
    for container in ["modules", "services", "apps", "src/features", "packages"] {
        let files = format!("{rest} {container}/cart/a.js {container}/billing/a.js");
        assert_eq!(names(&files, Language::Node), "billing cart", "{container}");
    }
    let workspace =
        format!("{rest} ours/cart/package.json ours/cart/a.js ours/tax/package.json ours/tax/a.js");
    assert_eq!(names(&workspace, Language::Node), "cart tax");
}

#[test]
fn layers_are_cut_by_the_names_that_repeat() {
    let expected = [
        ("routes/v1/orders.js", "orders"),
        ("services/OrderService.js", "orders"),
        ("models/order_item.js", "orders"),
        ("routes/v1/users/profile.js", "users"),
        ("routes/v1/users/wish-lists.controller.js", "wish-lists"),
        ("services/wishListService.js", "wish-lists"),
        ("models/users/repository_wish_list.js", "wish-lists"),
        ("routes/v1/export.js", "export"),
        ("utils/ExportCsv.js", "export"),
        ("services/scraper/html.js", "scraper"),
        ("services/clock.js", "services"),
        ("services/base.js", "services"),
        ("models/base.js", "models"),
        ("utils/text.js", "utils"),
    ];
    let project = project(
        &format!("package.json {}", expected.map(|(file, _)| file).join(" ")),
        "",
        &[],
    )
    .unwrap();

    assert_eq!(
        expected.map(|(file, _)| (file, module_of(&project, file).unwrap())),
        expected
    );
    assert_eq!(
        Vec::from_iter(&project.choices[&Language::Node].layers),
        ["models", "routes", "services"]
    );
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
