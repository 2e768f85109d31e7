//! Actions on the map and in the edge costs: dragging, undoing, using the menu, finding and hiding handlers, viewing the
//! past, opening an edge.

use cleave_chromium::Page;
use serde_json::json;

use super::gallery::Gallery;

const ENTER: u32 = 13;
const LEFT: u32 = 37;
const UP: u32 = 38;
const DOWN: u32 = 40;

/// Drags a handler out of the home node, reads the predicted cost during the drag, and waits until it runs alone.
pub(super) async fn drag_out(page: &mut Page, handler: &str) {
    page.wait_for("[data-settled='true']").await;
    let outside = "(box => box && [box.left + 40, box.bottom + 16])(document.querySelector(\".map-node[data-node='home']\")?.getBoundingClientRect())";
    let is_described = format!(
        "document.querySelector(\"[data-plan='drag']\")?.innerText.toLowerCase() === '{handler} on its own'
            && document.querySelector('.map-drag').innerText.includes('per call')"
    );
    page.evaluate(
        "document.querySelector('.map-hint').scrollIntoView({ block: 'end', behavior: 'instant' })",
    )
    .await;
    page.drag(
        &format!(".map-handler[data-handler='{handler}']"),
        outside,
        &is_described,
    )
    .await;
    page.wait_for("[data-plan='done']").await;
    page.wait_for(&format!(".map-node[data-node='{handler}'][data-state='ready']"))
        .await;
    assert_eq!(
        page.evaluate("location.pathname").await,
        "/",
        "the drag was no click"
    );
    let is_above = "document.querySelector('.map-dock').getBoundingClientRect().bottom
        <= document.querySelector('.map').getBoundingClientRect().top";
    assert_eq!(page.evaluate(is_above).await, true, "no panel covers a handler");
}

/// Waits until the page shows the prediction next to the measurement.
pub(super) async fn wait_measurement(page: &mut Page) {
    page.wait_for(".compared tr[data-measured='true']").await;
}

/// Checks the lines as the browser draws them: each one joins its caller and its callee, and meets no handler.
pub(super) async fn check_lines(page: &mut Page) {
    page.wait_until_idle().await;
    let faults = "(() => {
        const origin = document.querySelector('.map-lines').getBoundingClientRect();
        const boxes = Array.from(document.querySelectorAll('.map-handler'),
            handler => [handler.dataset.handler, handler.getBoundingClientRect()]);
        return Array.from(document.querySelectorAll('.map-line'), line => {
            const handlerAt = (length, shift) => {
                const point = line.getPointAtLength(length);
                const [x, y] = [origin.left + point.x + shift, origin.top + point.y];
                return boxes.find(([, box]) => x > box.left && x < box.right && y > box.top && y < box.bottom)?.[0];
            };
            const end = line.getTotalLength();
            for (let length = 1; length < end - 1; length += 4)
                if (handlerAt(length, 0)) return `${line.dataset.edge} runs behind ${handlerAt(length, 0)}`;
            const beside = length => handlerAt(length, -1) ?? handlerAt(length, 1);
            const ends = `${beside(0)}-${beside(end)}`;
            return ends === line.dataset.edge ? '' : `${line.dataset.edge} joins ${ends}`;
        });
    })()";
    let faults: Vec<String> = serde_json::from_value(page.evaluate(faults).await).unwrap();
    assert!(
        !faults.is_empty() && faults.iter().all(String::is_empty),
        "{faults:?}"
    );
}

/// Waits until the page shows the next report of edge costs.
pub(super) async fn wait_new_costs(page: &mut Page) {
    page.evaluate("performance.clearResourceTimings()").await;
    // The page has handled a response by the second frame after it.
    page.wait_until(
        "new edge costs",
        "performance.getEntriesByType('resource').some(entry => entry.name.endsWith('/edges/costs'))
            && new Promise(go => requestAnimationFrame(() => requestAnimationFrame(() => go(true))))",
    )
    .await;
}

/// Undoes the change. Data that arrives while the button is pressed must neither replace nor move it.
pub(super) async fn undo(page: &mut Page, handler: &str) {
    let at = page.press("[data-action='undo']").await;
    let button = format!("document.elementFromPoint({}, {}).closest('button')", at.0, at.1);
    page.evaluate(&format!("void (window.pressed = {button})")).await;
    wait_new_costs(page).await;
    let is_same = format!("window.pressed.dataset.action === 'undo' && window.pressed === {button}");
    assert_eq!(
        page.evaluate(&is_same).await,
        json!(true),
        "the button is still there"
    );
    page.release(at).await;
    let gone = format!(
        "!document.querySelector(\".map-node[data-node='{handler}']\") && !!document.querySelector(\"[data-settled='true']\")"
    );
    page.wait_until("everything to be together again", &gone).await;
}

/// Opens a handler's menu by keyboard.
pub(super) async fn open_menu(page: &mut Page, handler: &str) {
    let focus = format!(
        "(box => {{ box?.focus(); return document.activeElement === box; }})(document.querySelector({}))",
        json!(format!(".map-handler[data-handler='{handler}']"))
    );
    page.wait_until("the focus on the box", &focus).await;
    if page.texts(".map-menu").await.is_empty() {
        page.type_char('m').await;
    }
    page.wait_for(".map-menu [role=menuitem]").await;
}

/// Selects the first entry of the menu, which runs the handler alone. New data does not move the focus in the menu.
pub(super) async fn choose_first(page: &mut Page, handler: &str) {
    let first = "(item => { item.focus(); return document.activeElement === item && item.dataset.move; })(document.querySelector('[role=menuitem]'))";
    let first = page.wait_until("the first entry", first).await;
    assert_eq!(first, format!("{handler} on its own"));
    page.press_key("ArrowDown", DOWN).await;
    wait_new_costs(page).await;
    let focused = page.evaluate("document.activeElement.dataset.action").await;
    assert_eq!(focused, "activity", "the second entry still has the focus");
    page.press_key("ArrowUp", UP).await;
    page.press_key("Enter", ENTER).await;
    // The character of Enter activates a button.
    page.type_char('\r').await;
    page.wait_for(&format!(".map-node[data-node='{handler}'][data-state='ready']"))
        .await;
    page.click("[data-action='close-plan']").await;
}

/// Freezes a handler in its side panel, sees that on its box, and ends the fault.
pub(super) async fn freeze_and_release(page: &mut Page, handler: &str) {
    open_menu(page, handler).await;
    page.click(".map-menu [data-action='activity']").await;
    let panel = format!("[data-panel='{handler}']");
    page.click(&format!("{panel} .fault-controls summary")).await;
    page.select_option("[data-form='fault'] [name='effect']", "freeze")
        .await;
    page.click("[data-form='fault'] [data-action='inject']").await;
    let frozen = format!(".map-handler[data-handler='{handler}'].faulty");
    page.wait_for(&frozen).await;
    assert!(page.text(&frozen).await.contains("frozen"));
    page.wait_for(".fault-card [data-action='end-faults']").await;
    // By keyboard, because the live figures of the panel can move the button away from the pointer.
    let end = format!("{panel} [data-fault='{handler}'] [data-action='end-fault']");
    page.wait_for(&end).await;
    page.evaluate(&format!("document.querySelector({end:?}).focus()"))
        .await;
    page.press_key("Enter", ENTER).await;
    page.type_char('\r').await;
    page.wait_until(
        "the end of the fault",
        "!document.querySelector('.faulty') && !document.querySelector('.fault-card')",
    )
    .await;
    page.click("[data-action='close-panel']").await;
    page.wait_until(
        "the map without a panel",
        "!document.querySelector('[data-panel]')",
    )
    .await;
}

/// Finds a handler by its first letters, hides it, and shows it again. A reload keeps it hidden.
pub(super) async fn find_and_hide(page: &mut Page, handler: &str) {
    let selector = format!(".map-handler[data-handler='{handler}']");
    let element = format!("document.querySelector({})", json!(selector));
    page.type_into("[data-search]", &handler[..4]).await;
    page.wait_for(&format!("{selector}.matching")).await;
    page.send_key("Enter").await;
    let is_selected = format!(
        "(box => document.activeElement === {element} && box.top >= 0 && box.bottom <= innerHeight)({element}.getBoundingClientRect())"
    );
    page.wait_until("the focus on the visible handler", &is_selected)
        .await;
    page.type_char('m').await;
    page.click(".map-menu [data-action='hide']").await;
    page.wait_until("the handler to be hidden", &format!("!{element}"))
        .await;
    page.evaluate("window.isOld = true; location.reload()").await;
    page.wait_until(
        "the map after a reload",
        "!window.isOld && !!document.querySelector('.map-handler')",
    )
    .await;
    assert_eq!(page.attributes("[data-hidden]", "data-hidden").await, [handler]);
    assert!(page.texts(&selector).await.is_empty());
    page.click("[data-action='show-all']").await;
    page.wait_for(&selector).await;
    page.click("[data-search]").await;
    page.send_key("Escape").await;
    page.wait_until("the plain address", "location.search === ''")
        .await;
}

/// Opens the activity of an edge by keyboard, in a window as narrow as a phone. Closing it returns the focus.
pub(super) async fn open_activity(page: &mut Page, edge: &str, gallery: &Gallery) {
    page.set_viewport(390, 844, 1.0).await;
    page.press_by_keyboard(".map-edges summary").await;
    let entry = format!("[data-edge-entry='{edge}']");
    page.press_by_keyboard(&entry).await;
    page.wait_for(&format!("[data-panel='{edge}'] .activity-chart"))
        .await;
    page.wait_until(
        "the focus on the visible heading",
        "(box => document.activeElement.matches('[data-panel] h2') && box.top >= 0 && box.bottom <= innerHeight)(document.activeElement.getBoundingClientRect())",
    )
    .await;
    gallery.take(page, "map-activity").await;
    page.send_key("Escape").await;
    page.wait_until(
        "the focus on the edge",
        &format!(
            "!document.querySelector('[data-panel]') && document.activeElement === document.querySelector({})",
            json!(entry)
        ),
    )
    .await;
}

/// Moves the time slider back by mouse and by keyboard, as soon as there is a past state.
pub(super) async fn show_past(page: &mut Page) {
    let ready = "Number(document.querySelector('.hour-slider')?.max) >= 2";
    page.wait_until("some of the hour", ready).await;
    page.evaluate("document.querySelector('.hour-slider').focus()")
        .await;
    page.press_key("ArrowLeft", LEFT).await;
    page.wait_until(
        "a moment before",
        "document.querySelector('h1').innerText.startsWith('State at')",
    )
    .await;
    page.wait_until("the moment in the address", "location.search.startsWith('?at=')")
        .await;
}

/// Returns to the present with one key.
pub(super) async fn return_to_now(page: &mut Page) {
    page.evaluate("document.activeElement.blur()").await;
    page.type_char('l').await;
    page.wait_until(
        "the present",
        "location.search === '' && !document.querySelector('h1').innerText.startsWith('State at')",
    )
    .await;
}

/// Opens an edge of the cost table and reads its nine stages.
pub(super) async fn open_edge(page: &mut Page, edge: &str) {
    page.click(&format!("tr[data-edge='{edge}'] .row-link")).await;
    page.wait_for(".costs-detail .steps tbody tr").await;
    let steps = page.texts(".costs-detail .steps tbody tr").await;
    assert!(steps.len() >= 9, "{steps:?}");
    let transports = page.texts(".costs-detail .prices .way").await;
    assert_eq!(transports, ["direct", "codec", "uds", "tcp", "quic"]);
    page.wait_until(
        "the edge in the address",
        "location.search.includes('edge=frontend')",
    )
    .await;
}

/// Sorts by another column and follows the suggestion of an edge to the map, which proposes the change without applying
/// it.
pub(super) async fn sort_and_follow_suggestion(page: &mut Page, edge: &str) {
    page.click("[data-sort='rate']").await;
    page.wait_until(
        "the order in the address",
        "location.search.includes('sort=rate')",
    )
    .await;
    page.click(&format!("tr[data-edge='{edge}'] .instead")).await;
    page.wait_for("main[data-page='map'] [data-plan='proposed']")
        .await;
    let placed = page.attributes(".map-node", "data-node").await;
    assert!(!placed.contains(&"currency".to_owned()), "{placed:?}");
}
