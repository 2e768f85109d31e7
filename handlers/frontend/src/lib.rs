//! The frontend handler: the only one that serves HTTP. It renders complete pages that work without JavaScript.
//!
//! Pages with products need the catalog, the cart page needs the cart, and an order needs the checkout. If one of them
//! fails, the error page names it. Currency, shipping, recommendation and ad are optional. Without them, a page shows
//! prices in the shop's currency, no shipping costs, no recommendations and no ads.

mod markup;
mod pages;
mod picture;
mod prices;
mod session;

use sdk::http::{Handler, Request, Response, percent_decode};
use sdk::{Log, Random};
use shop::{Ad, Cart, Catalog, Checkout, Currency, Recommendation, Shipping};

use pages::Failure;
use session::Session;

sdk::handler! { path: "../wit", world: "frontend", contract: shop, handler: FrontendHandler(World) }

/// All handlers and capabilities that the frontend uses.
pub trait Backends:
    Ad + Cart + Catalog + Checkout + Currency + Recommendation + Shipping + Log + Random
{
}

impl<W> Backends for W where
    W: Ad + Cart + Catalog + Checkout + Currency + Recommendation + Shipping + Log + Random
{
}

/// The frontend handler.
pub struct FrontendHandler<W>(pub W);

impl<W: Backends> Handler for FrontendHandler<W> {
    fn handle(&self, request: Request) -> Response {
        let segments = request
            .path
            .split('/')
            .filter(|part| !part.is_empty())
            .map(percent_decode)
            .collect::<Vec<_>>();
        let segments = segments.iter().map(String::as_str).collect::<Vec<_>>();
        let read = matches!(request.method.as_str(), "GET" | "HEAD");
        match segments.as_slice() {
            ["health"] if read => return Response::text(200, "ok\n"),
            ["style.css"] if read => return cacheable("text/css; charset=utf-8", include_str!("style.css")),
            ["pictures", file] if read => return picture(file),
            _ => {}
        }
        let session = Session::from_request(&request, &self.0);
        let answer = match (segments.as_slice(), read, request.method.as_str()) {
            ([], true, _) => pages::home(&self.0, &session, &request.query_fields()),
            (["product", id], true, _) => pages::product(&self.0, &session, id),
            (["cart"], true, _) => pages::cart(&self.0, &session),
            (["cart"], _, "POST") => pages::add_to_cart(&self.0, &session, &request.form()),
            (["cart", "quantity"], _, "POST") => pages::change_quantity(&self.0, &session, &request.form()),
            (["cart", "empty"], _, "POST") => pages::empty_cart(&self.0, &session),
            (["cart", "checkout"], _, "POST") => pages::checkout(&self.0, &session, &request.form()),
            (["order"], true, _) => pages::last_order(&self.0, &session),
            (["currency"], _, "POST") => Ok(pages::switch_currency(&request.form())),
            ([] | ["product", _] | ["cart"], ..) => Err(Failure::MethodNotAllowed("GET, HEAD, POST")),
            (["order"], ..) => Err(Failure::MethodNotAllowed("GET, HEAD")),
            (["cart", "empty" | "checkout" | "quantity"] | ["currency"], ..) => {
                Err(Failure::MethodNotAllowed("POST"))
            }
            _ => Err(Failure::NotFound("There is no such page".to_owned())),
        };
        let response = answer.unwrap_or_else(|failure| pages::failure(&self.0, &session, &failure));
        with_security_headers(session.set_cookie(response))
    }
}

fn picture(file: &str) -> Response {
    match file.strip_suffix(".svg") {
        Some(id) => cacheable("image/svg+xml", picture::picture_for(id)),
        None => Response::text(404, "there is no such picture\n"),
    }
}

/// Returns a static file of this component, cached for an hour. It changes only with the component.
fn cacheable(media_type: &str, body: &str) -> Response {
    Response::new(200, media_type, body)
        .with_header("cache-control", "public, max-age=3600")
        .with_header("x-content-type-options", "nosniff")
}

/// Adds headers that forbid scripts and caching, because pages contain data of one visitor.
fn with_security_headers(response: Response) -> Response {
    const POLICY: &str = "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; \
                          base-uri 'none'; frame-ancestors 'none'";
    response
        .with_header("cache-control", "private, no-store")
        .with_header("content-security-policy", POLICY)
        .with_header("referrer-policy", "same-origin")
        .with_header("x-content-type-options", "nosniff")
}

#[cfg(test)]
mod tests;
