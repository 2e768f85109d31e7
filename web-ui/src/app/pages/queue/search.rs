//! Fields that search messages by order key, error and period.

use leptos::prelude::*;

use super::messages::MessagesState;
use crate::app::components::{controls, period_fields};

pub fn fields(messages: MessagesState) -> AnyView {
    let address = messages.address;
    let error = address.bind(|search| search.error.clone(), |search, text| search.error = text);
    let key = address.bind(|search| search.key.clone(), |search, text| search.key = text);
    let period = address.bind(|search| search.period, |search, period| search.period = period);

    view! {
        <div class="log-filters message-search">
            {controls::search_field("error", "Text in the error", error)}
            {controls::search_field("key", "Order key", key)}
            {period_fields::fields(period, "Sent at any time")}
        </div>
    }
    .into_any()
}
