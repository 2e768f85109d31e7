//! Content and headers of a message.

use leptos::prelude::*;

use super::MessagePage;
use crate::app::optional::OptionalSignal;
use crate::format;
use crate::message_content::{MessageContent, unreadable_reason};

/// Returns the content: formatted JSON, text, or a download for bytes.
pub fn card(page: MessagePage) -> AnyView {
    // Drawn again only if the content changes, because the user may select a part of it.
    let content = Memo::new(move |_| {
        page.detail.map(|detail| {
            let detail = &detail.original;
            (
                MessageContent::from_detail(detail),
                detail.message.body_bytes,
                unreadable_reason(detail),
            )
        })
    });
    let file = format!("message-{}", page.id);
    (move || {
        content.get().map(|(content, bytes, unreadable)| {
            let about = format!("{}, {}", content.kind, format::size(bytes));
            let download = content.data_url();
            let text = match content.shown {
                Some(text) => {
                    view! { <pre class="code message-text" tabindex="0" data-content="">{text}</pre> }
                        .into_any()
                }
                None => view! { <p class="soft">{unreadable}</p> }.into_any(),
            };
            let cut = content.is_cut.then(|| {
                view! { <p class="small soft">"This is the beginning. The download has everything."</p> }
            });
            view! {
                <section class="card" aria-label="Content">
                    <div class="card-head">
                        <h2>"Content"</h2>
                        <span class="small soft">{about}</span>
                        <a class="btn tiny" download=file.clone() href=download>"Download"</a>
                    </div>
                    {text}{cut}
                </section>
            }
        })
    })
    .into_any()
}

/// Returns the headers, if there are any.
pub fn headers(page: MessagePage) -> AnyView {
    let headers = Memo::new(move |_| page.detail.map_or_default(|detail| detail.shown.headers.clone()));
    let row =
        |(name, value): (String, String)| view! { <tr><th scope="row">{name}</th><td>{value}</td></tr> };
    (move || {
        let headers = headers.get();
        (!headers.is_empty()).then(|| {
            let rows = headers.into_iter().map(row).collect_view();
            view! {
                <section class="card" aria-label="Headers">
                    <h2>"Headers"</h2>
                    <table class="attributes"><tbody>{rows}</tbody></table>
                </section>
            }
        })
    })
    .into_any()
}
