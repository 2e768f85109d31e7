//! `OpenRequest`: ends a request when its token or session ends, whatever its route.
//!
//! A request without a response is cancelled, as if its client had disconnected. A streamed response is dropped with all
//! that it holds, such as a consumer, even if the client does not read at the moment.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use cleave_common::shutdown::Tasks;
use futures_util::stream::poll_fn;
use http::header::CONTENT_TYPE;
use http_body::Body as _;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::mpsc;

use crate::ApiError;
use crate::access::{Access, User};

/// Time that a request has left after the end of its access. One that revokes its own token still gets its response.
const GRACE: Duration = Duration::from_millis(250);
const ENDED: &str = "the token or session has ended during the request; log in again, or use another token";

/// A request of a token's holder.
pub(super) struct OpenRequest {
    pub(super) access: Arc<Access>,
    pub(super) user: User,
    /// Secret of the session, if the request has no token.
    pub(super) session: Option<String>,
}

impl OpenRequest {
    /// Returns the response, as long as the access lasts.
    pub(super) async fn respond(self, responding: impl Future<Output = Response>, tasks: &Tasks) -> Response {
        let mut responding = pin!(responding);
        let response = tokio::select! {
            biased;
            response = &mut responding => Some(response),
            () = self.ended() => tokio::time::timeout(GRACE, responding).await.ok(),
        };
        match response {
            Some(response) if response.body().size_hint().exact().is_some() => response,
            Some(response) => self.stream(response, tasks),
            None => ApiError::login_required(ENDED).into_response(),
        }
    }

    fn stream(self, response: Response, tasks: &Tasks) -> Response {
        let (head, mut body) = response.into_parts();
        // Other bodies end with an error, so that a part is not taken for the whole. Clients of events connect again.
        let is_events = head
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind == "text/event-stream");
        // Carries the results of `Body::frame`, including the `None` of a complete body.
        let (sender, mut frames) = mpsc::channel(1);
        tasks.spawn("response", async move {
            let passing = async {
                while let Some(frame) = body.frame().await {
                    let _ = sender.send(Some(frame)).await;
                }
                let _ = sender.send(None).await;
            };
            tokio::select! {
                biased;
                () = self.ended() => {}
                () = sender.closed() => {}
                () = passing => {}
            }
        });
        let cut_off = move || (!is_events).then(|| Err(axum::Error::new(ENDED)));
        let frames = poll_fn(move |context| {
            frames
                .poll_recv(context)
                .map(|frame| frame.unwrap_or_else(cut_off))
        });
        Response::from_parts(head, Body::new(StreamBody::new(frames)))
    }

    async fn ended(&self) {
        self.access
            .access_ended(&self.user, self.session.as_deref())
            .await;
    }
}
