//! Fields that choose a period: everything, the last minutes, or the time between two moments.

use js_sys::Date;
use leptos::html;
use leptos::prelude::*;

use super::controls::{self, choice};
use crate::app::address::Binding;
use crate::app::navigation::Step;
use crate::period::{LAST_MINUTES, Period};

/// Value of the option that shows fields for two times.
const BETWEEN: &str = "between";
/// Length of the period between two times until the user changes it.
const INITIAL_MS: u64 = 3_600_000;

/// Returns the fields. `newest` is the label of [`Period::Newest`].
pub fn fields(period: Binding<Period>, newest: &'static str) -> AnyView {
    let chosen = Binding::new(
        move || option_of(period.get()),
        move |step, value: String| period.write(step, period_of(&value)),
    );
    let choices = move || {
        let mut choices = vec![choice("", newest)];
        choices.extend(LAST_MINUTES.map(|(minutes, label)| choice(minutes.to_string(), label)));
        choices.push(choice(BETWEEN, "Between two times"));
        choices
    };
    let is_between = Memo::new(move |_| matches!(period.get(), Period::Between(..)));
    let times = move || {
        view! {
            {time_field("From", period, |ends| &mut ends.0)}
            <span class="small soft" aria-hidden="true">"to"</span>
            {time_field("To", period, |ends| &mut ends.1)}
        }
    };

    view! {
        <div class="period">
            {controls::select("period", "Period", chosen, choices)}
            {move || is_between.get().then(times)}
        </div>
    }
    .into_any()
}

fn option_of(period: Period) -> String {
    match period {
        Period::Newest => String::new(),
        Period::Last(minutes) => minutes.to_string(),
        Period::Between(..) => BETWEEN.to_owned(),
    }
}

fn period_of(option: &str) -> Period {
    let now_ms = Date::now() as u64;
    match option.parse() {
        Ok(minutes) => Period::Last(minutes),
        Err(_) if option == BETWEEN => Period::Between(Some(now_ms - INITIAL_MS), Some(now_ms)),
        Err(_) => Period::Newest,
    }
}

/// The two times of [`Period::Between`].
type Ends = (Option<u64>, Option<u64>);

/// Returns the field for one of the two times.
fn time_field(
    label: &'static str,
    period: Binding<Period>,
    own: fn(&mut Ends) -> &mut Option<u64>,
) -> AnyView {
    let ends = move || match period.get() {
        Period::Between(from, to) => (from, to),
        Period::Newest | Period::Last(_) => (None, None),
    };

    let field = NodeRef::<html::Input>::new();
    Effect::new(move |_| {
        let time = *own(&mut ends());
        // Setting the time that the field already means would replace what the user is typing.
        if let Some(field) = field.get().filter(|field| parse_local(&field.value()) != time) {
            field.set_value(&time.map(format_local).unwrap_or_default());
        }
    });

    let apply = move |event| {
        let mut ends = untrack(ends);
        *own(&mut ends) = parse_local(&event_target_value(&event));
        period.write(Step::Input(label), Period::Between(ends.0, ends.1));
    };
    view! { <input type="datetime-local" step="1" aria-label=label node_ref=field on:change=apply /> }
        .into_any()
}

/// Formats a time as the value of a field: local time without a time zone, such as `2026-05-04T14:02:31`.
fn format_local(unix_ms: u64) -> String {
    let date = |ms: f64| Date::new(&ms.into());
    let unix_ms = unix_ms as f64;
    let local = date(unix_ms - date(unix_ms).get_timezone_offset() * 60_000.0);
    // An address can contain a number that is no date.
    if local.get_time().is_nan() {
        return String::new();
    }
    let text = String::from(local.to_iso_string());
    text.split('.').next().unwrap_or_default().to_owned()
}

/// Parses the value of a field for local time. Returns `None` for an empty one.
pub fn parse_local(text: &str) -> Option<u64> {
    let unix_ms = Date::parse(text);
    (unix_ms >= 0.0).then_some(unix_ms as u64)
}
