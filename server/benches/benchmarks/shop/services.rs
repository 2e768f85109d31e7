//! The native shop as ten processes that call each other with tonic over mutual TLS: what a team would build without Cleave.
//!
//! Each process is this program, with the default runtime of tokio. Like the native shop, it has no traces, durable carts or
//! queue. The code of the handlers is synchronous, so the three that call others run on threads for blocking work. Each of
//! these threads drives its own connections, and no call is handed to another thread.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::future::ready;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use checkout::CheckoutHandler;
use cleave_protocol::value::Reader;
use frontend::FrontendHandler;
use native::Shop;
use native::platform::NativePlatform;
use recommendation::RecommendationHandler;
use sdk::http::Handler as _;
use sdk::{CallError, Level, Log, Random};
use shop::*;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tonic::Status;

use super::LISTENER;
use super::message::Message;
use crate::process::Process;
use crate::wire::grpc::{Credentials, Grpc};

/// The argument with which this program is one of the services.
pub const SERVICE: &str = "shop-service";
/// The services, each after those that it calls.
const NAMES: [&str; 10] = [
    "ad",
    "cart",
    "catalog",
    "currency",
    "email",
    "payment",
    "shipping",
    "recommendation",
    "checkout",
    "frontend",
];

/// Starts all services. The last one serves the pages.
pub(super) fn start() -> Vec<Process> {
    let mut command = Command::new(std::env::current_exe().expect("the path of this program"));
    let Credentials { certificate, key } = Credentials::generate();
    command
        .arg(SERVICE)
        .env("CERTIFICATE", certificate)
        .env("KEY", key);
    let start = |name| {
        let process = Process::native(command.env("NAME", name), LISTENER);
        command.env(name, process.url(LISTENER).trim_start_matches("http://"));
        process
    };
    NAMES.map(start).into()
}

/// Runs the service that the environment names, until standard input closes.
pub fn run() {
    // The CPU time of a thread that has ended would not be counted.
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime
        .thread_keep_alive(Duration::from_hours(1))
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        println!("{}", listener.local_addr().expect("its address"));
        tokio::select! {
            () = serve(variable("NAME"), listener) => {}
            () = native::server::stdin_closed() => {}
        }
    });
}

async fn serve(name: String, listener: TcpListener) {
    match name.as_str() {
        "frontend" => {
            let handle = |request| with_backends(|backends| FrontendHandler(backends).handle(request));
            native::server::serve(listener, handle)
                .await
                .expect("the server runs");
        }
        "checkout" | "recommendation" => {
            let answer = |path: &str, args: Bytes| {
                let path = path.to_owned();
                with_backends(move |backends| {
                    answer_checkout(&CheckoutHandler(backends), &path, &args)
                        .or_else(|| answer_recommendation(&RecommendationHandler(backends), &path, &args))
                        .expect("a known function")
                })
            };
            credentials().serve(listener, answer).await;
        }
        _ => {
            let shop = Arc::new(Mutex::new(Shop(NativePlatform::default())));
            let answer = move |path: &str, args: Bytes| {
                let shop = &*shop.lock().expect("no call has panicked");
                let answered = answer_ad(&shop, path, &args)
                    .or_else(|| answer_cart(&shop, path, &args))
                    .or_else(|| answer_catalog(&shop, path, &args))
                    .or_else(|| answer_currency(&shop, path, &args))
                    .or_else(|| answer_email(&shop, path, &args))
                    .or_else(|| answer_payment(&shop, path, &args))
                    .or_else(|| answer_shipping(&shop, path, &args));
                ready(answered.expect("a known function"))
            };
            credentials().serve(listener, answer).await;
        }
    }
}

fn variable(name: &str) -> String {
    std::env::var(name).expect("the benchmark sets it")
}

fn credentials() -> Credentials {
    Credentials {
        certificate: variable("CERTIFICATE"),
        key: variable("KEY"),
    }
}

/// The services that one thread calls.
struct Backends {
    channels: HashMap<&'static str, Grpc>,
    runtime: Runtime,
    platform: NativePlatform,
}

async fn with_backends<T: Send + 'static>(work: impl FnOnce(&Backends) -> T + Send + 'static) -> T {
    thread_local! {
        static BACKENDS: OnceCell<Backends> = const { OnceCell::new() };
    }
    let working = tokio::task::spawn_blocking(|| BACKENDS.with(|cell| work(cell.get_or_init(Backends::new))));
    working.await.expect("the handler does not panic")
}

impl Backends {
    fn new() -> Self {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let channel = |name| Some((name, credentials().channel(&std::env::var(name).ok()?)));
        let channels = runtime.block_on(async { NAMES.into_iter().filter_map(channel).collect() });
        Self {
            channels,
            runtime,
            platform: NativePlatform::default(),
        }
    }

    fn call<T: Message>(&self, service: &str, path: &'static str, args: Vec<u8>) -> Result<T, CallError> {
        let reply = self
            .runtime
            .block_on(self.channels[service].call(path, args.into()));
        let reply = reply.map_err(|status| CallError::rejected(service, &status))?;
        Ok(T::read(&mut Reader::new(&reply)).expect("a valid reply"))
    }
}

impl Log for &Backends {
    fn log(&self, level: Level, message: &str) {
        // The frontend continues without some callees, which would make this side look cheaper.
        assert!(!matches!(level, Level::Warn | Level::Error), "{message}");
    }
}

impl Random for &Backends {
    fn random_bytes(&self, count: usize) -> Vec<u8> {
        self.platform.random_bytes(count)
    }
}

/// Defines the client of a service, and a function that answers its calls. A fault becomes a status.
macro_rules! service {
    ($name:literal: $contract:ident, $answer:ident, $fault:ty; $($function:ident($($arg:ident: $type:ty),*) -> $result:ty;)*) => {
        impl $contract for &Backends {
            $(fn $function(&self, $($arg: $type),*) -> Result<$result, $fault> {
                let args = encode(|_out| { $($arg.put(_out);)* });
                Ok(self.call($name, concat!("/bench.Service/", stringify!($function)), args)?)
            })*
        }

        fn $answer(handler: &impl $contract, path: &str, args: &[u8]) -> Option<Result<Bytes, Status>> {
            let args = &mut Reader::new(args);
            let result = match path.strip_prefix("/bench.Service/")? {
                $(stringify!($function) => handler
                    .$function($(<$type>::read(args).expect("valid arguments")),*)
                    .map(|result| encode(|out| result.put(out))),)*
                _ => return None,
            };
            Some(result.map(Bytes::from).map_err(|fault| Status::unknown(format!("{fault:?}"))))
        }
    };
}

fn encode(put: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(512);
    put(&mut bytes);
    bytes
}

service! { "ad": Ad, answer_ad, AdFault; get_ads(categories: Vec<String>) -> Vec<Notice>; }
service! { "cart": Cart, answer_cart, CartFault;
    get_cart(user_id: String) -> Vec<Item>;
    claim_cart(user_id: String, order_id: String, items: Vec<Item>) -> ();
    release_cart(user_id: String, order_id: String) -> ();
    add_item(user_id: String, item: Item) -> Vec<Item>;
    set_quantity(user_id: String, item: Item) -> Vec<Item>;
    empty_cart(user_id: String) -> ();
}
service! { "catalog": Catalog, answer_catalog, CatalogFault;
    list_products() -> Vec<Product>;
    get_product(id: String) -> Product;
    search_products(query: String) -> Vec<Product>;
}
service! { "checkout": Checkout, answer_checkout, CheckoutFault; place_order(request: OrderRequest) -> Order; }
service! { "currency": Currency, answer_currency, CurrencyFault;
    supported_currencies() -> Vec<String>;
    convert(amount: Money, to: String) -> Money;
}
service! { "email": Email, answer_email, EmailFault; send_confirmation(recipient: String, order: Order) -> (); }
service! { "payment": Payment, answer_payment, PaymentFault; charge(amount: Money, card: Card) -> String; }
service! { "recommendation": Recommendation, answer_recommendation, RecommendationFault;
    list_recommendations(product_ids: Vec<String>) -> Vec<String>;
}
service! { "shipping": Shipping, answer_shipping, ShippingFault;
    quote(address: Address, items: Vec<Item>) -> Money;
    ship_order(address: Address, items: Vec<Item>) -> String;
}
