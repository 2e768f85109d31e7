//! Tests in a real browser: the tour through the shop and Cleave, and the layout of the pages.
//!
//! Every click and key press needs a visible target. The pages report no problems (console, exceptions, content
//! security policy) and never scroll horizontally.

#![expect(
    clippy::unwrap_used,
    reason = "what fails here fails the test, and says where"
)]

mod address;
mod axe;
mod benchmark_probe;
mod canary;
mod causes;
mod chat;
mod cleave;
mod dropped_files;
mod edges;
mod experiments;
mod external;
mod first_steps;
mod gallery;
mod handler_page;
mod handlers;
mod jobs;
mod labs;
mod laptop;
mod late_lists;
mod layout;
mod learn;
mod load_form;
mod load_runs;
mod malformed_trace;
mod map;
mod overlaps;
mod own_application;
mod own_modules;
mod policies;
mod queues;
mod ranking;
mod report;
mod resilience;
mod running_request;
mod shop;
mod text;
mod trace;
mod traces;
mod true_state;
mod watching;

use std::path::{Path, PathBuf};

use cleave_chromium::{Chromium, Page};

use self::gallery::Gallery;
use crate::call_measurements::{PUBLIC_CATALOG, assert_true_sizes};
use crate::support::{Home, Req, SHOP, cleave, wait_for};

/// Handlers that a checkout needs.
const CHECKOUT_HANDLERS: [&str; 6] = ["frontend", "checkout", "cart", "catalog", "payment", "shipping"];

/// Scenario: a page has every problem that the other tests must detect.
#[tokio::test]
#[ignore = "needs browser"]
async fn detects_console_errors_and_overflow() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("bad.html");
    let text = "<!doctype html><title>bad</title>
        <meta http-equiv='content-security-policy' content=\"style-src 'none'\">
        <img src='missing.png' alt=''><p style='color: red'>styled</p><div id='wide'>&nbsp;</div>
        <button id='button'>press</button><input id='field' value='before'>
        <h1>above</h1><h2>below</h2><h3 hidden>unseen</h3>
        <script>
            document.querySelector('#wide').style.width = '3000px';
            document.querySelector('h2').style.marginTop = '-40px';
            console.error('a word');
            document.querySelector('#button').onclick = () => { document.title = 'pressed'; throw new Error('thrown') };
        </script>";
    std::fs::write(&file, text).unwrap();

    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    page.goto(&format!("file://{}", file.display())).await;
    page.click("#button").await;
    page.wait_until("the press", "document.title === 'pressed'").await;
    page.type_into("#field", "after").await;
    assert_eq!(
        page.evaluate("document.querySelector('#field').value").await,
        "after"
    );

    let complaints = page.take_console_errors().await;
    for word in [
        "a word",
        "missing.png",
        "thrown",
        "Content Security Policy",
        "content security policy: ",
    ] {
        assert!(
            complaints.iter().any(|complaint| complaint.contains(word)),
            "{word}: {complaints:#?}"
        );
    }
    let wide = page.horizontal_overflow().await;
    assert!(wide.iter().any(|element| element.starts_with("div.")), "{wide:?}");
    assert_eq!(
        layout::problems(&mut page, &["h1", "h3"]).await,
        ["`h3` is not visible", "h1. overlaps h2."]
    );
}

/// Scenario: a user buys something in the shop, reads the trace in Cleave and switches to Apart. The trace of a second
/// purchase then spans several processes.
#[test]
#[ignore = "needs browser"]
fn a_purchase_is_followed_together_and_apart() {
    let home = Home::shop().start();
    let (shop, ui) = (format!("http://{}/", home.ingress.address()), home.url());
    run_scenario(async {
        let mut tour = Tour::start(shop, &ui).await;
        tour.buy_together().await;
        tour.press_apart().await;
        tour.buy_apart().await;
        tour.look_at_lists().await;
        layout::record(&mut tour.cleave, &ui, &tour.purchases[1], &tour.purchases[0]).await;
    });
}

/// Scenario: a user reads a handler's contract, calls a function and uploads another handler.
#[test]
#[ignore = "needs browser"]
fn calls_a_function_manually_and_uploads_a_handler() {
    let home = Home::with(&["currency"])
        .rules("[traces]\narguments = true\n")
        .start();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        handlers::call_manually(&mut page).await;
        handlers::replay_call(&mut page).await;
        handlers::upload(&mut page).await;
        handlers::warn_of_callers(&mut page, &home).await;
        let mut complaints = page.take_console_errors().await;
        // The page polls for the call's trace until it is stored. The browser reports these responses as errors.
        complaints
            .retain(|complaint| !(complaint.contains(" 404 ") && complaint.contains("/api/v1/traces/")));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Scenario: a user without handlers reads how to install one and runs the displayed command.
#[test]
#[ignore = "needs browser"]
fn a_first_handler_is_installed_as_the_page_says() {
    let home = Home::with(&[]).start();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        handlers::install_first(&mut page, &home).await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Scenario: a platform engineer finds a slow and a failed request, searches by name, sends a failed e-mail to the right
/// address and measures a split.
#[test]
#[ignore = "needs browser; slow"]
fn everyday_jobs_need_no_detour() {
    let home = Home::shop().start();
    home.visitor().buy_something();
    queues::fail_email(&home);
    cleave(&["handler", "stop", "catalog", "--server", &home.url()]).ok();
    wait_for("a failed request", || {
        if home.ingress.send(Req::get("/")).status.is_server_error() {
            Ok(())
        } else {
            Err("it was answered".to_owned())
        }
    });
    cleave(&["handler", "start", "catalog", "--server", &home.url()]).ok();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        page.wait_for("[data-action='start-traffic']:enabled").await;
        jobs::find_slowest_checkout(&mut page).await;
        jobs::explain_failure(&mut page).await;
        jobs::search_everything(&mut page).await;
        queues::correct_email(&mut page).await;
        jobs::measure_split(&mut page, &Gallery::new()).await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
    assert_eq!(home.placement().actual, home.placement().file);
}

/// Scenario: a user pauses a queue, sends a message that its handler rejects, reads the errors, and corrects the message.
#[test]
#[ignore = "needs browser"]
fn a_rejected_message_is_corrected_and_retried() {
    let rules =
        "[traces]\nsampling = \"all\"\n[queue.orders]\nhandler = \"clerk\"\ntries = 2\nbackoff = \"20ms\"\n";
    let home = Home::with(&[]).rules(rules).start();
    queues::start_orders(&home);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        queues::pause_and_send(&mut page).await;
        queues::retry(&mut page).await;
        queues::correct(&mut page).await;
        queues::delete_while_refused(&mut page, &home).await;
        queues::purge_while_ticked(&mut page, &home).await;
        queues::move_between_tabs(&mut page).await;
        queues::align_charts_on_phone(&mut page).await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

#[test]
#[ignore = "needs browser"]
fn click_hits_a_button_that_moves_at_the_last_moment() {
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        for event in ["pointermove", "mousedown"] {
            page.evaluate(&format!(
                "document.body.innerHTML = '<button id=other hidden>A</button><button id=meant class=btn>A</button>';
                 window.clicked = [];
                 other.onclick = meant.onclick = (event) => clicked.push(event.target.id);
                 meant.addEventListener('{event}', () => (other.hidden = false));"
            ))
            .await;

            page.click("#meant").await;
            assert_eq!(page.evaluate("clicked.join()").await, "meant", "{event}");
        }
    });
}

/// Scenario: a user compares two stored load tests and sends the address of the comparison to a colleague. Then the user
/// watches a running one, and opens the address of a deleted one.
#[test]
#[ignore = "needs browser"]
fn compares_two_stored_load_tests() {
    let home = Home::with(&["currency"]).start();
    load_runs::store_two(&home);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        load_runs::compare(&mut page, &home.url()).await;
        load_runs::follow_comparison(&mut page).await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
        // The browser reports the missing run as an error.
        load_runs::open_deleted(&mut page, &home.url()).await;
    });
}

/// Scenario: a user completes the whole tour by keyboard and undoes its changes. Then the user repeats a step and opens
/// another page.
#[test]
#[ignore = "needs browser, quiet; slow"]
fn the_tour_is_walked_by_keyboard_alone() {
    let home = Home::shop().more_rules(PUBLIC_CATALOG).start();
    let mut shown = None;
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        learn::complete_tutorial(&mut page).await;
        shown = Some(learn::shown_sizes(&mut page).await);
        learn::leave_tutorial(&mut page).await;
        let mut complaints = page.take_console_errors().await;
        // The page polls for a trace until it is stored, and calls a service that was killed. The browser reports both
        // as errors.
        complaints.retain(|complaint| {
            let is_meant = |status, path| complaint.contains(status) && complaint.contains(path);
            !is_meant(" 404 ", "/api/v1/traces/") && !is_meant(" 503 ", "/api/v1/call/")
        });
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
    assert_eq!(home.placement().actual, home.placement().file);
    let (product, sizes) = shown.unwrap();
    assert_true_sizes(&home, &product, sizes);
}

/// Scenario: a user completes the labs, whose participants are real handlers.
#[test]
#[ignore = "needs browser; soak: the browser needs a core for minutes"]
fn every_lab_is_completed() {
    let home = labs::start();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        labs::complete_all(&mut page).await;
        let mut complaints = page.take_console_errors().await;
        // The page also asks participants that were stopped. The browser reports that as errors.
        complaints.retain(|complaint| !complaint.contains("/api/v1/call/"));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Scenario: a user splits an edge by dragging, reads the costs and undoes it, then repeats this by keyboard. The user
/// hides a handler and reads the activity of an edge. Finally the user views the state of the last hour and the edge
/// costs.
#[test]
#[ignore = "needs browser; slow"]
fn drags_a_handler_out_and_reads_edge_costs() {
    let home = Home::shop().start();
    let (shop, ui) = (format!("http://{}/", home.ingress.address()), home.url());
    run_scenario(async {
        let mut tour = Tour::start(shop, &ui).await;
        tour.drag_and_undo().await;
        tour.move_by_keys().await;
        tour.find_on_map().await;
        tour.look_back().await;
        tour.read_edge_costs().await;
    });
}

/// Scenario: a user searches traces by a query, on the heatmap, by facets and with a saved search. The user then
/// compares the results and scrolls down while new traces arrive.
#[test]
#[ignore = "needs browser; slow"]
fn traces_are_searched_selected_saved_and_compared() {
    let home = Home::shop().start();
    let (shop, ui) = (format!("http://{}/", home.ingress.address()), home.url());
    run_scenario(async {
        let mut tour = Tour::start(shop, &ui).await;
        tour.search().await;
        tour.read_on().await;
    });
}

/// Scenario: a user opens a malformed trace of another program.
#[test]
#[ignore = "needs browser"]
fn shows_a_malformed_trace() {
    let home = Home::with(&["currency"]).start();
    malformed_trace::import(&home);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        malformed_trace::check_rendering(&mut page, &Gallery::new(), &home.url()).await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Scenario: `cargo xtask bench ui` measures the pages.
#[test]
#[ignore = "needs browser; slow"]
fn the_ui_benchmark_finds_what_it_measures() {
    let home = Home::with(&["currency"]).start();
    malformed_trace::import(&home);
    run_scenario(benchmark_probe::call_all(&home));
}

/// Scenario: the server is killed and restarted while a list and a trace are open. The last restart is without its
/// traces.
#[test]
#[ignore = "needs browser"]
fn pages_reconnect_after_a_server_restart() {
    let mut home = Home::with(&["currency"]).start();
    run_scenario(resilience::restart(&mut home));
}

/// Scenario: a user opens every page in both themes, on a desktop and on a phone.
#[test]
#[ignore = "needs browser"]
fn every_page_has_a_sound_layout() {
    let home = Home::with(&["currency"]).start();
    run_scenario(layout::check(&home));
}

/// Scenario: a user has two tabs with Cleave.
#[test]
#[ignore = "needs browser"]
fn two_tabs_stay_live() {
    let home = Home::with(&["currency"]).start();
    run_scenario(resilience::two_tabs(&home));
}

/// Scenario: a trace finishes while a list of traces is fetched.
#[test]
#[ignore = "needs browser"]
fn lists_keep_traces_that_finish_during_their_request() {
    let home = Home::with(&["currency"]).start();
    run_scenario(late_lists::keep_new_traces(&home));
}

/// Scenario: a response arrives after newer events.
#[test]
#[ignore = "needs browser"]
fn ignores_stale_responses() {
    let home = Home::with(&["currency"]).start();
    run_scenario(resilience::stale_response(&home));
}

/// Scenario: a user opens Cleave over a slow mobile connection.
#[test]
#[ignore = "needs browser"]
fn shows_loading_state_on_slow_connections() {
    let home = Home::with(&["currency"]).start();
    run_scenario(resilience::slow_network(&home));
}

/// Scenario: the first download of the UI's module fails.
#[test]
#[ignore = "needs browser"]
fn retries_a_failed_module_load() {
    let home = Home::with(&["currency"]).start();
    run_scenario(resilience::module_load_failure(&home));
}

/// Scenario: another program sends spans with names that contain markup, control characters and right-to-left marks.
#[test]
#[ignore = "needs browser"]
fn escapes_malicious_names() {
    let rules = "[traces]\nsampling = \"all\"\n[otlp]\nlisten = \"127.0.0.1:0\"\n";
    let home = Home::with(&["currency"]).rules(rules).start();
    run_scenario(resilience::odd_names(&home));
}

/// Returns `target/screenshots`.
fn screenshots_dir() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("screenshots")
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value == "1")
}

/// Runs a scenario. This thread drives the browser.
fn run_scenario(scenario: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(scenario);
}

/// Two open windows, one with the shop and one with Cleave.
struct Tour {
    _chromium: Chromium,
    shop: Page,
    cleave: Page,
    shop_url: String,
    gallery: Gallery,
    /// Traces of the purchases.
    purchases: Vec<String>,
}

impl Tour {
    async fn start(shop_url: String, ui: &str) -> Self {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let shop = chromium.open().await;
        let mut cleave = chromium.open().await;
        cleave.goto(ui).await;
        cleave.wait_for("main[data-page='map']").await;
        Self {
            _chromium: chromium,
            shop,
            cleave,
            shop_url,
            gallery: Gallery::new(),
            purchases: Vec::new(),
        }
    }

    async fn buy_together(&mut self) {
        let shop = &mut self.shop;
        let cleave = &mut self.cleave;
        cleave::visit(cleave, "traces").await;
        cleave.wait_for("[data-face='empty']").await;
        self.gallery.take(cleave, "traces-empty").await;
        shop::change_currency(shop, &self.shop_url).await;
        shop::buy(shop, &self.shop_url, "Wren Thimble").await;

        self.purchases
            .push(cleave::open_checkout(cleave, "together").await);
        let nodes = cleave::read_waterfall(cleave, &CHECKOUT_HANDLERS).await;
        assert_eq!(nodes.into_iter().collect::<Vec<_>>(), ["home"]);
        cleave::read_steps(cleave, "payment").await;
        self.gallery.take(cleave, "trace-together").await;

        cleave::visit(cleave, "queues").await;
        cleave::wait_queue_done(cleave, "checkout.email", 1).await;
        self.assert_no_console_errors("the purchase together").await;
    }

    async fn press_apart(&mut self) {
        let shop = &mut self.shop;
        let cleave = &mut self.cleave;
        shop::take_screenshots(shop, &self.shop_url, &self.gallery).await;
        cleave::visit(cleave, "map").await;
        cleave.wait_for(".map-handler").await;
        let handlers = cleave.attributes(".map-handler", "data-handler").await;
        assert_eq!(handlers.len(), SHOP.len(), "{handlers:?}");
        shop::generate_traffic(shop, &self.shop_url).await;
        self.gallery.document(cleave, "map-together").await;
        self.gallery.take(cleave, "map-together").await;
        cleave::place_apart(cleave, SHOP.len()).await;
        self.assert_no_console_errors("the change of placement").await;
    }

    async fn buy_apart(&mut self) {
        let shop = &mut self.shop;
        let cleave = &mut self.cleave;
        shop::buy(shop, &self.shop_url, "Martin Bobbin").await;
        shop::generate_traffic(shop, &self.shop_url).await;
        cleave.wait_for(".map-line.crossing").await;
        self.gallery.take(cleave, "map-apart").await;

        cleave::visit(cleave, "traces").await;
        cleave.wait_for("tr[data-trace]").await;
        self.gallery.take(cleave, "traces").await;
        cleave::filter(cleave, "payment").await;
        self.purchases.push(cleave::open_checkout(cleave, "apart").await);
        let nodes = cleave::read_waterfall(cleave, &CHECKOUT_HANDLERS).await;
        assert!(nodes.len() >= 5, "{nodes:?}");
        cleave::read_steps(cleave, "payment").await;
        self.gallery.take(cleave, "trace").await;
        trace::look_around(cleave, &self.gallery).await;
        self.assert_no_console_errors("the purchase apart").await;
    }

    async fn search(&mut self) {
        let shop = &mut self.shop;
        let cleave = &mut self.cleave;
        shop::buy(shop, &self.shop_url, "Wren Thimble").await;
        shop::generate_traffic(shop, &self.shop_url).await;
        cleave::visit(cleave, "traces").await;
        traces::type_query(cleave, &self.gallery).await;
        traces::select(cleave, &self.gallery).await;
        traces::filter_by_facet(cleave).await;
        traces::save_search(cleave, &self.gallery).await;
        traces::compare(cleave).await;
        cleave.set_viewport(2560, 1200, 1.0).await;
        cleave.wait_for("tr[data-trace]").await;
        let wide = cleave.horizontal_overflow().await;
        assert!(wide.is_empty(), "scrolls sideways at 2560: {wide:#?}");
        cleave.set_viewport(1280, 800, 1.0).await;
    }

    async fn read_on(&mut self) {
        let shop = &mut self.shop;
        let cleave = &mut self.cleave;
        let before = traces::scroll_away(cleave).await;
        shop::change_currency(shop, &self.shop_url).await;
        traces::resume_list(cleave, &before).await;
        // A press opens the row that the user saw, even if traces arrive before the release.
        let (at, id) = traces::point_at_row(cleave).await;
        shop::change_currency(shop, &self.shop_url).await;
        traces::wait_missed(cleave).await;
        cleave.mouse("mousePressed", at, 1).await;
        shop::change_currency(shop, &self.shop_url).await;
        cleave.release(at).await;
        cleave
            .wait_for(&format!("main[data-page='trace'] [data-trace-id='{id}']"))
            .await;
        let mut complaints = cleave.take_console_errors().await;
        // An invalid query is rejected, which the browser reports as an error.
        complaints.retain(|complaint| !(complaint.contains(" 400 ") && complaint.contains("duration")));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    }

    async fn drag_and_undo(&mut self) {
        let shop = &mut self.shop;
        let cleave = &mut self.cleave;
        shop::generate_traffic(shop, &self.shop_url).await;
        map::drag_out(cleave, "currency").await;
        shop::generate_traffic(shop, &self.shop_url).await;
        map::wait_measurement(cleave).await;
        map::check_lines(cleave).await;
        self.gallery.take(cleave, "map-moved").await;
        map::undo(cleave, "currency").await;
        self.assert_no_console_errors("dragging").await;
    }

    async fn move_by_keys(&mut self) {
        let cleave = &mut self.cleave;
        map::open_menu(cleave, "cart").await;
        self.gallery.take(cleave, "map-menu").await;
        map::open_menu(cleave, "cart").await;
        map::choose_first(cleave, "cart").await;
        map::freeze_and_release(cleave, "ad").await;
        self.assert_no_console_errors("the menu").await;
    }

    async fn find_on_map(&mut self) {
        let cleave = &mut self.cleave;
        map::find_and_hide(cleave, "currency").await;
        map::open_activity(cleave, "frontend..catalog", &self.gallery).await;
        self.assert_no_console_errors("the search").await;
    }

    async fn look_back(&mut self) {
        let cleave = &mut self.cleave;
        map::show_past(cleave).await;
        self.gallery.take(cleave, "map-past").await;
        map::return_to_now(cleave).await;
        self.assert_no_console_errors("the slider").await;
    }

    async fn read_edge_costs(&mut self) {
        let shop = &mut self.shop;
        let cleave = &mut self.cleave;
        shop::generate_traffic(shop, &self.shop_url).await;
        cleave::visit(cleave, "edges").await;
        map::open_edge(cleave, "frontend-currency").await;
        edges::read_activity(cleave).await;
        self.gallery.take(cleave, "edges-open").await;
        edges::choose_period(cleave).await;
        map::sort_and_follow_suggestion(cleave, "frontend-currency").await;
        self.gallery.take(cleave, "map-proposed").await;
        self.assert_no_console_errors("the costs of edges").await;
    }

    async fn look_at_lists(&mut self) {
        let cleave = &mut self.cleave;
        // Keyboard navigation: `g`, then the letter of the page.
        cleave.type_char('g').await;
        cleave.type_char('q').await;
        cleave.wait_for("main[data-page='queues']").await;
        cleave::wait_queue_done(cleave, "checkout.email", 2).await;
        self.gallery.take(cleave, "queues").await;
        cleave::visit(cleave, "handlers").await;
        let serving = cleave::serving_handlers(cleave).await;
        assert_eq!(serving.into_iter().collect::<Vec<_>>(), SHOP);
        self.gallery.take(cleave, "handlers").await;
        cleave::visit(cleave, "edges").await;
        cleave.wait_for("tr[data-edge]").await;
        self.gallery.take(cleave, "edges").await;
        cleave::visit(cleave, "nodes").await;
        let nodes = cleave.attributes("main *", "data-node").await;
        assert_eq!(nodes.len(), SHOP.len() + 1, "{nodes:?}");
        self.gallery.take(cleave, "nodes").await;
        self.assert_no_console_errors("the lists").await;
    }

    /// Fails if one of the two pages reported a problem.
    async fn assert_no_console_errors(&mut self, when: &str) {
        for (name, page) in [("the shop", &mut self.shop), ("Cleave", &mut self.cleave)] {
            let complaints = page.take_console_errors().await;
            assert!(
                complaints.is_empty(),
                "{name} has problems during {when}:\n{}",
                complaints.join("\n")
            );
        }
    }
}
