//! A visitor of the shop: a browser without scripts that stores cookies and does not follow redirects.

use std::collections::BTreeMap;

use cleave_protocol::url;
use http::Method;

use super::client::{Client, Req, Response};

/// A visitor.
#[derive(Debug, Clone)]
pub(crate) struct Visitor {
    ingress: Client,
    cookies: BTreeMap<String, String>,
}

impl Visitor {
    pub(crate) fn new(ingress: &Client) -> Self {
        Self {
            ingress: ingress.clone(),
            cookies: BTreeMap::new(),
        }
    }

    /// Returns the same visitor at another address, for example after a restart.
    pub(crate) fn with_address(&self, ingress: &Client) -> Self {
        Self {
            ingress: ingress.clone(),
            cookies: self.cookies.clone(),
        }
    }

    /// Sends a request with the visitor's cookies. Returns an error only if there is no complete response.
    pub(crate) fn try_visit(
        &mut self,
        method: Method,
        path: &str,
        form: &[(&str, &str)],
    ) -> Result<Response, String> {
        let mut request = Req::new(method.clone(), path);
        if !self.cookies.is_empty() {
            let pairs: Vec<_> = self
                .cookies
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            request = request.header("cookie", &pairs.join("; "));
        }
        if method == Method::POST {
            request = request.body("application/x-www-form-urlencoded", encode(form));
        }
        let response = self.ingress.try_send(request)?;
        for line in response.headers.get_all("set-cookie") {
            let pair = line
                .to_str()
                .unwrap_or_default()
                .split(';')
                .next()
                .unwrap_or_default();
            if let Some((name, value)) = pair.split_once('=') {
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
        }
        Ok(response)
    }

    #[track_caller]
    pub(crate) fn get(&mut self, path: &str) -> Response {
        self.try_visit(Method::GET, path, &[])
            .unwrap_or_else(|error| panic!("GET {path}: {error}"))
    }

    #[track_caller]
    pub(crate) fn post(&mut self, path: &str, form: &[(&str, &str)]) -> Response {
        self.try_visit(Method::POST, path, form)
            .unwrap_or_else(|error| panic!("POST {path}: {error}"))
    }

    /// Returns a page. Panics if the request fails.
    #[track_caller]
    pub(crate) fn page(&mut self, path: &str) -> String {
        let response = self.get(path);
        assert_eq!(response.status.as_u16(), 200, "GET {path}: {}", response.text());
        response.text()
    }

    #[track_caller]
    pub(crate) fn add(&mut self, product: &str, quantity: u32) {
        let response = self.post(
            "/cart",
            &[("product_id", product), ("quantity", &quantity.to_string())],
        );
        assert_eq!(response.status.as_u16(), 303, "{}", response.text());
        assert_eq!(response.header("location"), "/cart");
    }

    /// Buys the content of the cart and returns the confirmation page.
    #[track_caller]
    pub(crate) fn check_out(&mut self) -> String {
        let response = self.post("/cart/checkout", &card_form("robin@harbour.example"));
        assert_eq!(response.status.as_u16(), 200, "{}", response.text());
        let page = response.text();
        assert!(
            between(&page, "id=\"order-id\">", "<").starts_with("ORD-"),
            "{page}"
        );
        page
    }

    /// Adds a product to the cart and buys it.
    #[track_caller]
    pub(crate) fn buy_something(&mut self) -> String {
        let product = between(&self.page("/"), "data-product=\"", "\"").to_owned();
        self.add(&product, 1);
        self.check_out()
    }
}

/// Returns the fields of the checkout form.
pub(crate) fn card_form(email: &str) -> [(&'static str, &str); 10] {
    [
        ("email", email),
        ("name", "Robin Thimble"),
        ("street", "3 Ferry Steps"),
        ("postcode", "4021"),
        ("city", "Ternhaven"),
        ("country", "Norway"),
        ("card_number", "4539 1488 0343 6467"),
        ("card_month", "1"),
        ("card_year", "2039"),
        ("card_code", "672"),
    ]
}

/// Returns the text between two marks, or an empty string if the first one is missing.
pub(crate) fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let Some((_, rest)) = text.split_once(start) else {
        return "";
    };
    rest.split(end).next().unwrap_or_default()
}

fn encode(form: &[(&str, &str)]) -> String {
    let pairs = form.iter();
    let pairs = pairs.map(|(name, value)| format!("{}={}", url::encode(name), url::encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}
