//! Page layout and HTML escaping.

use html_escape::encode_quoted_attribute;
use sdk::Outcome;
use shop::{Notice, Product};

use crate::Backends;
use crate::prices::Prices;
use crate::session::Session;

/// Escapes a text for an element or a quoted attribute.
pub(crate) fn escape(text: &str) -> String {
    encode_quoted_attribute(text).into_owned()
}

/// Renders a complete page. `item_count` is the number of items in the cart, if known.
pub(crate) fn page(
    world: &impl Backends,
    session: &Session,
    title: &str,
    item_count: Option<u32>,
    main: &str,
) -> String {
    let bag = match item_count {
        Some(item_count) => format!("Cart <span class=\"count\" id=\"cart-count\">{item_count}</span>"),
        None => "Cart".to_owned(),
    };
    layout(title, &currencies(world, session), &bag, main)
}

/// Renders a page without calls to other handlers. `currencies` and `bag` are markup.
pub(crate) fn layout(title: &str, currencies: &str, bag: &str, main: &str) -> String {
    let title = escape(title);
    format!(
        r##"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{title} · Tern &amp; Thimble</title>
<link rel="stylesheet" href="/style.css">
<link rel="icon" href="/pictures/tern.svg" type="image/svg+xml">
</head>
<body>
<a class="skip" href="#main">Skip to content</a>
<header class="top">
<a class="brand" href="/"><img src="/pictures/tern.svg" alt="" width="44" height="44"><span>Tern &amp; Thimble<small>Useful things for small adventures</small></span></a>
<form class="search" action="/" method="get" role="search"><input type="search" name="q" aria-label="Search the shop" placeholder="Search"></form>
{currencies}
<a class="bag" href="/cart">{bag}</a>
</header>
<main id="main">
{main}
</main>
<footer><p>Tern &amp; Thimble is a demo shop. Nothing is sold, charged or shipped.</p></footer>
</body>
</html>
"##
    )
}

fn currencies(world: &impl Backends, session: &Session) -> String {
    let Some(all) = world.supported_currencies().optional(world, "currency") else {
        return String::new();
    };
    let options = all.iter().map(|code| {
        let selected = if *code == session.currency { " selected" } else { "" };
        let code = escape(code);
        format!("<option value=\"{code}\"{selected}>{code}</option>")
    });
    format!(
        "<form class=\"currency\" action=\"/currency\" method=\"post\"><input type=\"hidden\" name=\"back\" value=\"{}\">\
         <select name=\"currency\" aria-label=\"Currency\">{}</select><button class=\"quiet\">Change</button></form>",
        escape(&session.return_path),
        options.collect::<String>()
    )
}

/// Renders one product of a grid.
pub(crate) fn product_card<W: Backends>(product: &Product, prices: &Prices<'_, W>) -> String {
    let id = escape(&product.id);
    let name = escape(&product.name);
    let summary = escape(&product.summary);
    let price = escape(&prices.format_converted(&product.price));
    format!(
        "<li class=\"card\" data-product=\"{id}\"><a href=\"/product/{id}\">\
         <img src=\"/pictures/{id}.svg\" alt=\"\" width=\"320\" height=\"240\" loading=\"lazy\">\
         <h3>{name}</h3></a><p>{summary}</p><p class=\"price\">{price}</p></li>"
    )
}

/// Renders products below a heading, or nothing if there are none.
pub(crate) fn product_list<W: Backends>(
    id: &str,
    heading: &str,
    products: &[Product],
    prices: &Prices<'_, W>,
) -> String {
    if products.is_empty() {
        return String::new();
    }
    let cards = products
        .iter()
        .map(|product| product_card(product, prices))
        .collect::<String>();
    format!(
        "<section id=\"{id}\" aria-labelledby=\"{id}-title\"><h2 id=\"{id}-title\">{heading}</h2>\
         <ul class=\"grid\">{cards}</ul></section>"
    )
}

/// Renders ads, or nothing if there are none.
pub(crate) fn ad_list(notices: &[Notice]) -> String {
    if notices.is_empty() {
        return String::new();
    }
    let lines = notices.iter().map(|notice| {
        let id = escape(&notice.product_id);
        let text = escape(&notice.text);
        format!("<p data-ad=\"{id}\"><a href=\"/product/{id}\">{text}</a></p>")
    });
    format!(
        "<aside id=\"notices\" aria-label=\"Notices\">{}</aside>",
        lines.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::escape;

    #[test]
    fn escapes_markup() {
        assert_eq!(
            escape("<b title=\"x\">'&'"),
            "&lt;b title=&quot;x&quot;&gt;&#x27;&amp;&#x27;"
        );
    }
}
