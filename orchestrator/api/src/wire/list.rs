//! Answers with lists of objects. A list is encoded piece by piece while the client reads it, and
//! only one piece at a time. So lists need little memory however many clients read them, and other
//! requests do not wait for a long one.

use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use serde::Serialize;

use crate::error::ApiError;
use crate::server::turns::Turns;

/// Bytes after which a piece is sent.
const PIECE: usize = 64 << 10;
/// Longest time for which the objects of one piece are selected and encoded.
const TURN: Duration = Duration::from_millis(5);

/// An object as JSON; `None` if the list leaves it out.
pub type Element = Result<Option<Bytes>, serde_json::Error>;

/// An element for an object that is in the list.
pub fn element(shown: impl Serialize) -> Element {
    serde_json::to_vec(&shown).map(|json| Some(json.into()))
}

/// Answers with a JSON array of what `render` returns for each object.
pub async fn answer<T: Send + 'static>(
    turns: Turns,
    objects: Vec<T>,
    render: impl Fn(&T) -> Element + Send + 'static,
) -> Result<Response, ApiError> {
    let mut list = List {
        turns,
        objects: objects.into_iter(),
        render,
        next: b"[",
        is_over: false,
    };
    let first = list.piece().await.map_err(|error| {
        let words = format!("cannot encode the list: {error}");
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, words)
    })?;
    let body = if list.is_over {
        Body::from(first)
    } else {
        let others = stream::unfold(list, |mut list| async move {
            if list.is_over {
                return None;
            }
            let piece = list.piece().await;
            // After an error, the client notices that the array does not end.
            list.is_over |= piece.is_err();
            Some((piece, list))
        });
        Body::from_stream(stream::iter([Ok(first)]).chain(others))
    };
    let mut response = Response::new(body);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    Ok(response)
}

struct List<T, R> {
    turns: Turns,
    objects: std::vec::IntoIter<T>,
    render: R,
    /// The text before the next element.
    next: &'static [u8],
    is_over: bool,
}

impl<T, R: Fn(&T) -> Element> List<T, R> {
    /// The next piece of the array. May be empty when no object was selected within [`TURN`].
    async fn piece(&mut self) -> Result<Bytes, serde_json::Error> {
        // Other requests on this thread come first.
        tokio::task::yield_now().await;
        let _turn = self.turns.encoder().await;
        let began = Instant::now();
        let mut out = Vec::new();
        while out.len() < PIECE && began.elapsed() < TURN {
            let Some(object) = self.objects.next() else {
                let begin = if self.next == b"[" { self.next } else { b"" };
                out.extend(begin);
                out.push(b']');
                self.is_over = true;
                break;
            };
            if let Some(element) = (self.render)(&object)? {
                out.extend(self.next);
                out.extend_from_slice(&element);
                self.next = b",";
            }
        }
        Ok(out.into())
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    async fn listed(numbers: u32, width: usize) -> (usize, Vec<String>) {
        let numbers = (0..numbers).collect();
        let even = move |number: &u32| match number % 2 {
            0 => element(format!("{number:width$}")),
            _ => Ok(None),
        };
        let mut body = answer(Turns::default(), numbers, even)
            .await
            .unwrap()
            .into_body();
        let (mut pieces, mut whole) = (0, Vec::new());
        while let Some(piece) = body.frame().await {
            whole.extend(piece.unwrap().into_data().unwrap());
            pieces += 1;
        }
        (pieces, serde_json::from_slice(&whole).unwrap())
    }

    #[tokio::test]
    async fn long_list_is_sent_in_pieces() {
        let (pieces, list) = listed(2000, 1000).await;
        assert!(pieces > 10, "{pieces}");
        assert_eq!(list.len(), 1000);
        assert_eq!(list[999].trim(), "1998");
    }

    #[tokio::test]
    async fn short_list_is_sent_in_one_piece() {
        assert_eq!(listed(0, 1).await, (1, Vec::new()));
        let expected = ["0", "2"].map(str::to_owned).to_vec();
        assert_eq!(listed(4, 1).await, (1, expected));
    }
}
