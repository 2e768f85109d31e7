//! The shop's catalog as native servers: tonic with prost, and axum with serde. Both have their defaults.
//!
//! They run the handler's own code, and move its values into their messages. The gRPC service has the form that tonic
//! generates, so that the benchmark needs no `protoc`.

use std::convert::Infallible;
use std::task::{Context, Poll};

use axum::Json;
use axum::routing::post;
use axum::serve::ListenerExt as _;
use catalog::CatalogHandler;
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde::{Deserialize, Serialize, Serializer};
use shop::Catalog as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

/// The arguments with which this program is one of the servers.
pub const TONIC: &str = "tonic";
pub const AXUM: &str = "axum";

pub(super) const GRPC_GET: &str = "/shop.catalog.v0_1.Catalog/GetProduct";
pub(super) const GRPC_LIST: &str = "/shop.catalog.v0_1.Catalog/ListProducts";
pub(super) const JSON_GET: &str = "/~ingress/shop:catalog/catalog/get-product";
pub(super) const JSON_LIST: &str = "/~ingress/shop:catalog/catalog/list-products";

#[derive(prost::Message, Deserialize)]
pub(super) struct GetProductRequest {
    #[prost(string, tag = "1")]
    pub(super) id: String,
}

#[derive(prost::Message, PartialEq)]
pub(super) struct GetProductResponse {
    #[prost(message, optional, tag = "1")]
    value: Option<Product>,
}

#[derive(prost::Message, Deserialize)]
struct ListProductsRequest {}

#[derive(prost::Message, PartialEq)]
pub(super) struct ListProductsResponse {
    #[prost(message, repeated, tag = "1")]
    value: Vec<Product>,
}

#[derive(prost::Message, PartialEq, Serialize)]
struct Product {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    summary: String,
    #[prost(string, repeated, tag = "4")]
    description: Vec<String>,
    #[prost(message, optional, tag = "5")]
    price: Option<Money>,
    #[prost(string, repeated, tag = "6")]
    categories: Vec<String>,
}

#[derive(prost::Message, PartialEq, Serialize)]
struct Money {
    #[prost(string, tag = "1")]
    currency: String,
    #[prost(int64, tag = "2")]
    #[serde(serialize_with = "as_string")]
    units: i64,
    #[prost(int32, tag = "3")]
    nanos: i32,
}

fn as_string<S: Serializer>(number: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

impl From<shop::Product> for Product {
    fn from(product: shop::Product) -> Self {
        let shop::Money {
            currency,
            units,
            nanos,
        } = product.price;
        Self {
            id: product.id,
            name: product.name,
            summary: product.summary,
            description: product.description,
            price: Some(Money {
                currency,
                units,
                nanos,
            }),
            categories: product.categories,
        }
    }
}

fn get_product(request: GetProductRequest) -> Option<Product> {
    CatalogHandler.get_product(request.id).ok().map(Product::from)
}

fn list_products(_: ListProductsRequest) -> Vec<Product> {
    let products = CatalogHandler.list_products().expect("the catalog never fails");
    products.into_iter().map(Product::from).collect()
}

#[derive(Clone)]
struct CatalogServer;

impl NamedService for CatalogServer {
    const NAME: &'static str = "shop.catalog.v0_1.Catalog";
}

impl Service<http::Request<Body>> for CatalogServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let get = service_fn(|request: Request<GetProductRequest>| async move {
            let product =
                get_product(request.into_inner()).ok_or_else(|| Status::not_found("no such product"))?;
            Ok::<_, Status>(Response::new(GetProductResponse { value: Some(product) }))
        });
        let list = service_fn(|request: Request<ListProductsRequest>| async move {
            let value = list_products(request.into_inner());
            Ok::<_, Status>(Response::new(ListProductsResponse { value }))
        });
        match request.uri().path() {
            GRPC_GET => {
                Box::pin(async move { Ok(Grpc::new(ProstCodec::default()).unary(get, request).await) })
            }
            GRPC_LIST => {
                Box::pin(async move { Ok(Grpc::new(ProstCodec::default()).unary(list, request).await) })
            }
            _ => Box::pin(async { Ok(Status::unimplemented("no such method").into_http()) }),
        }
    }
}

/// Runs the server with this name.
pub fn run(name: &str) {
    run_until_input_closes(async |listener| serve(name, listener).await);
}

/// Prints the address of a server, and runs it until standard input closes.
pub fn run_until_input_closes(server: impl AsyncFnOnce(TcpListener)) {
    let executor = tokio::runtime::Runtime::new().expect("the async runtime starts");
    executor.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        println!("{}", listener.local_addr().expect("its address"));
        let mut input = tokio::io::stdin();
        tokio::select! {
            () = server(listener) => {}
            _ = input.read_u8() => {}
        }
    });
}

async fn serve(name: &str, listener: TcpListener) {
    if name == TONIC {
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let server = tonic::transport::Server::builder().add_service(CatalogServer);
        return server.serve_with_incoming(incoming).await.expect("tonic serves");
    }
    let get = |Json(request): Json<GetProductRequest>| async {
        get_product(request).map(Json).ok_or(StatusCode::NOT_FOUND)
    };
    let list = |Json(request): Json<ListProductsRequest>| async { Json(list_products(request)) };
    let router = axum::Router::new()
        .route(JSON_GET, post(get))
        .route(JSON_LIST, post(list));
    let listener = listener.tap_io(|stream| stream.set_nodelay(true).expect("a TCP option"));
    axum::serve(listener, router).await.expect("axum serves");
}
