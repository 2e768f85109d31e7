//! Heads that are complete, in parts and malformed, and random responses.

use cleave_common::test_seed;
use http::header::SET_COOKIE;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;

fn parse(text: &str) -> Head {
    Head::parse(text.as_bytes(), &Method::GET).unwrap().unwrap()
}

/// Returns the decoder of the body after these headers, and if the connection stays open.
fn framing(headers: &str) -> (Body, bool) {
    let head = parse(&format!("HTTP/1.1 200 OK\r\n{headers}\r\n"));
    (head.body, head.keeps_alive)
}

#[test]
fn head_is_parsed_once_it_is_complete() {
    let text =
        b"HTTP/1.1 303 See Other\r\nSet-Cookie: a=1\r\nset-cookie: b=\xFF\r\ncontent-length:5\r\n\r\nhello";
    let end = text.len() - 5;
    for length in 0..end {
        assert!(Head::parse(&text[..length], &Method::GET).unwrap().is_none());
    }
    let head = Head::parse(text, &Method::GET).unwrap().unwrap();
    assert_eq!((head.response.status.as_u16(), head.bytes), (303, end));
    assert_eq!((head.body, head.keeps_alive), (Body::of_length(5), true));
    let cookies = head.response.headers.get_all(SET_COOKIE).iter();
    assert_eq!(
        cookies.map(HeaderValue::as_bytes).collect::<Vec<_>>(),
        [&b"a=1"[..], b"b=\xFF"]
    );
}

#[test]
fn headers_define_the_end_of_the_body() {
    assert_eq!(framing("Content-Length: 3\r\n"), (Body::of_length(3), true));
    assert_eq!(framing("Content-Length: 3, 3\r\n"), (Body::of_length(3), true));
    assert_eq!(framing(""), (Body::UntilClose, false));
    assert_eq!(
        framing("Transfer-Encoding: gzip, Chunked\r\nContent-Length: 3\r\n"),
        (Body::ChunkSize, true)
    );
    assert_eq!(framing("Transfer-Encoding: gzip\r\n"), (Body::UntilClose, false));
    assert_eq!(
        framing("Content-Length: 0\r\nConnection: x, Close\r\n"),
        (Body::of_length(0), false)
    );
}

#[test]
fn some_responses_have_no_body() {
    for status in ["204 No Content", "304 Not Modified"] {
        let head = parse(&format!("HTTP/1.1 {status}\r\nContent-Length: 9\r\n\r\n"));
        assert_eq!((head.body, head.keeps_alive), (Body::of_length(0), true));
    }
    let text = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    let head = Head::parse(text, &Method::HEAD).unwrap().unwrap();
    assert_eq!((head.body, head.keeps_alive), (Body::of_length(0), true));
}

#[test]
fn old_servers_close_unless_they_say_otherwise() {
    let head = |headers: &str| parse(&format!("HTTP/1.0 200 OK\r\ncontent-length: 1\r\n{headers}\r\n"));
    assert!(!head("").keeps_alive);
    assert!(head("Connection: Keep-Alive\r\n").keeps_alive);
    assert!(!head("Connection: Keep-Alive\r\nTransfer-Encoding: chunked\r\n").keeps_alive);
}

#[test]
fn interim_responses_are_recognised() {
    assert!(parse("HTTP/1.1 100 Continue\r\n\r\n").is_interim());
    assert!(parse("HTTP/1.1 103 Early Hints\r\nlink: x\r\n\r\n").is_interim());
    let switched = parse("HTTP/1.1 101 Switching Protocols\r\n\r\n");
    assert!(!switched.is_interim() && !switched.keeps_alive);
}

#[test]
fn malformed_heads_are_refused() {
    let many = format!("HTTP/1.1 200 OK\r\n{}\r\n", "a: b\r\n".repeat(HEADERS_MAX + 1));
    let endless = format!("HTTP/1.1 200 OK\r\na: {}", "b".repeat(HEAD_BYTES_MAX));
    let length = |value: &str| format!("HTTP/1.1 200 OK\r\ncontent-length: {value}\r\n\r\n");
    for text in [
        "SSH-2.0-OpenSSH\r\n",
        "HTTP/2 200\r\n\r\n",
        "HTTP/1.1 20 OK\r\n\r\n",
        "HTTP/1.1 099 OK\r\n\r\n",
        "HTTP/1.1 200 OK\r\nno colon\r\n\r\n",
        "HTTP/1.1 200 OK\r\na\0: b\r\n\r\n",
        &length("-1"),
        &length("+1"),
        &length(""),
        &length("1, 2"),
        &length("99999999999999999999"),
        &many,
        &endless,
    ] {
        let parsed = Head::parse(text.as_bytes(), &Method::GET);
        assert_eq!(parsed.unwrap_err(), Malformed, "{text:.60}");
    }
}

/// What a client gets: status, body, and the bytes after the response.
type Received = (u16, Vec<u8>, Vec<u8>);

/// Seeded random numbers.
struct Random(ChaCha8Rng);

impl Random {
    fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    fn below(&mut self, end: usize) -> usize {
        (self.0.next_u64() % end as u64) as usize
    }

    fn pick<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words[self.below(words.len())]
    }

    fn bytes(&mut self, max: usize) -> Vec<u8> {
        let length = self.below(max + 1);
        (0..length).map(|_| self.below(256) as u8).collect()
    }

    /// Returns a chunked body with its trailers.
    fn chunks(&mut self, mut body: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        while !body.is_empty() {
            let (chunk, rest) = body.split_at(1 + self.below(body.len()));
            let extension = self.pick(&["", ";a=b", " ; a=\"b\""]);
            let size = match self.below(3) {
                0 => format!("{:x}{extension}\r\n", chunk.len()),
                1 => format!("{:X}{extension}\r\n", chunk.len()),
                _ => format!("{:06x}{extension}\r\n", chunk.len()),
            };
            text.extend_from_slice(&[size.as_bytes(), chunk, b"\r\n"].concat());
            body = rest;
        }
        text.extend_from_slice(self.pick(&["0\r\n\r\n", "000\r\nx-sum: 1\r\n\r\n"]).as_bytes());
        text
    }

    /// Returns a valid response to a GET request, and what a client must get.
    fn response(&mut self) -> (Vec<u8>, Received) {
        let status = [200, 204, 304, 404, 500][self.below(5)];
        let mut body = self.bytes(300);
        let mut rest = self.bytes(9);
        let mut text = self.pick(&["", "", "HTTP/1.1 100 Continue\r\n\r\n"]).to_owned();
        text.push_str(&format!(
            "HTTP/1.1 {status} {}\r\n",
            self.pick(&["", "Some reason"])
        ));
        for _ in 0..self.below(4) {
            text.push_str(self.pick(&["x-empty:\r\n", "Set-Cookie: a=b; Path=/\r\n", "x:  spaces \r\n"]));
        }
        let mut framed = body.clone();
        match self.below(3) {
            _ if matches!(status, 204 | 304) => {
                body.clear();
                framed.clear();
                text.push_str("content-length: 7\r\n");
            }
            0 => text.push_str(&format!("Content-Length: {}\r\n", body.len())),
            1 => {
                text.push_str("transfer-encoding: Chunked\r\n");
                framed = self.chunks(&body);
            }
            _ => rest.clear(),
        }
        let text = [text.as_bytes(), b"\r\n", &framed, &rest].concat();
        (text, (status, body, rest))
    }
}

/// Parses a response that arrives in parts of at most `part_max` bytes, until the server closes the connection. Returns
/// `None` if it is incomplete.
fn receive(text: &[u8], part_max: usize, random: &mut Random) -> Result<Option<Received>, Malformed> {
    let mut head = None::<Head>;
    let mut body = Vec::new();
    let mut input = Vec::new();
    let mut left = text;
    while !left.is_empty() {
        let (part, rest) = left.split_at((1 + random.below(part_max)).min(left.len()));
        input.extend_from_slice(part);
        left = rest;
        while head.is_none() {
            let Some(next) = Head::parse(&input, &Method::GET)? else {
                break;
            };
            input.drain(..next.bytes);
            head = Some(next).filter(|next| !next.is_interim());
        }
        if let Some(head) = &mut head {
            let used = head.body.decode(&input, &mut body)?;
            input.drain(..used);
        }
    }
    let ended = head.filter(|head| matches!(head.body, Body::End | Body::UntilClose));
    Ok(ended.map(|head| (head.response.status.as_u16(), body, input)))
}

#[test]
fn random_responses_are_read_however_they_arrive() {
    for seed in test_seed::seeds(5_000) {
        let mut random = Random::new(seed);
        let (text, expected) = random.response();
        for part_max in [1, 40, text.len()] {
            let received = receive(&text, part_max, &mut random);
            assert_eq!(
                received,
                Ok(Some(expected.clone())),
                "seed {seed}: {}",
                text.escape_ascii()
            );
        }
    }
}

/// A damaged response may be valid, incomplete or malformed, but the way it arrives must not matter.
#[test]
fn damaged_responses_have_one_meaning() {
    let mut valid = 0;
    let mut malformed = 0;
    for seed in test_seed::seeds(20_000) {
        let mut random = Random::new(seed);
        let (mut text, _) = random.response();
        for _ in 0..1 + random.below(3) {
            let at = random.below(text.len());
            match random.below(3) {
                0 => drop(text.remove(at)),
                1 => text[at] = random.below(256) as u8,
                _ => text.insert(at, b"\r\n0f:, -"[random.below(8)]),
            }
        }
        let whole = receive(&text, usize::MAX, &mut random);
        let parts = receive(&text, 30, &mut random);
        assert_eq!(whole, parts, "seed {seed}: {}", text.escape_ascii());
        valid += usize::from(matches!(whole, Ok(Some(_))));
        malformed += usize::from(whole.is_err());
    }
    assert!(valid > 1_000 && malformed > 1_000, "{valid} {malformed}");
}
