//! Tests that request lines are rewritten and nothing else changes, however the input is split.

use futures_util::FutureExt;
use proptest::{collection::vec, prelude::*};
use tokio::io::AsyncReadExt;

use super::*;

/// Text that would be encoded if it were taken for a request.
const DECOY: &str = "GET /?\"<> HTTP/1.1\r\n\r\n";
const OLD_HEAD_MAX: usize = 4_096;

/// Reads all of `input` with buffers of the given sizes in turn.
fn read(input: &[u8], sizes: &[usize]) -> Vec<u8> {
    let (mut stream, mut output) = (Escaping::new(input, Some(OLD_HEAD_MAX)), Vec::new());
    for size in sizes.iter().cycle() {
        let mut buffer = vec![0; *size];
        match stream.read(&mut buffer).now_or_never().unwrap().unwrap() {
            0 => break,
            count => output.extend_from_slice(&buffer[..count]),
        }
    }
    output
}

/// What follows a URL: the version, the headers and a body in each kind of framing.
fn rest_of_request() -> impl Strategy<Value = String> {
    let body = || vec(prop_oneof![Just(DECOY.to_owned()), "[ -~\r\né]{1,20}"], 0..4);
    let chunk = |data: &String| format!("{:X};name=\"{}\"\r\n{data}\r\n", data.len(), "x".repeat(data.len()));
    let framed = prop_oneof![
        Just("\r\n".to_owned()),
        Just("\n\r\n".to_owned()),
        body().prop_map(|parts| format!("content-LENGTH:  {} \r\n\r\n{}", parts.concat().len(), parts.concat())),
        (body(), "(Content-Length: 3\r\n)?", "(Sum: a \"b\"\r\n)?").prop_map(move |(parts, length, trailer)| {
            let chunks: String = parts.iter().map(chunk).collect();
            format!("Transfer-Encoding: chunked\r\n{length}\r\n{chunks}0\r\n{trailer}\r\n")
        }),
    ];
    ("[ -~]{0,80}", framed).prop_map(|(cookie, framed)| format!(" HTTP/1.1\r\nCookie: {cookie}\r\n{framed}"))
}

#[test]
fn a_byte_is_encoded_exactly_if_hyper_would_refuse_it() {
    for byte in b'!'..=b'~' {
        for start in ["/a", "/?a"] {
            let url = format!("{start}{}", char::from(byte));
            let line = String::from_utf8(read(format!("GET {url} ").as_bytes(), &[64])).unwrap();
            let encoded = line["GET ".len()..].trim_end();
            assert!(encoded.parse::<http::Uri>().is_ok(), "{encoded}");
            assert_eq!(encoded == url, url.parse::<http::Uri>().is_ok(), "{url}");
        }
    }
}

#[test]
fn nothing_changes_after_input_whose_framing_is_uncertain() {
    let chunked = "Transfer-Encoding: chunked\r\n\r\n";
    for rest in [
        format!("Content-Length: {}22\r\n\r\n", "0".repeat(40)),
        "Content-Length: 22, 22\r\n\r\n".to_owned(),
        format!("{chunked}{}16\r\n", "0".repeat(40)),
        format!("{chunked}1\r\nab\r\n0\r\n\r\n"),
        format!("{chunked}0\r\n\n"),
    ] {
        let input = format!("POST / HTTP/1.1\r\n{rest}{DECOY}");
        assert_eq!(read(input.as_bytes(), &[7]), input.as_bytes(), "{rest:?}");
    }
}

#[test]
fn input_that_was_not_read_is_returned_with_the_connection() {
    let mut stream = Escaping::new(b"GET /?\"\" rest".as_slice(), None);
    stream.read_exact(&mut [0; 8]).now_or_never().unwrap().unwrap();
    assert_eq!(stream.into_parts("%2".into()), (b" rest".as_slice(), "%22%22".into()));
}

#[test]
fn only_a_websocket_upgrade_is_rewritten_from_http_1_0_to_1_1() {
    let upgrade = "GET / HTTP/1.0\r\nHost: a\r\nUPGRADE: WebSocket\r\n\r\n";
    let unchanged = [
        "GET / HTTP/1.0\r\nConnection: upgrade\r\n\r\n".to_owned(),
        "GET / HTTP/1.0\r\nUpgrade: h2c\r\n\r\n".to_owned(),
        format!("POST / HTTP/1.0\r\nContent-Length: {}\r\n\r\n{upgrade}", upgrade.len()),
    ]
    .concat();
    let input = format!("{unchanged}{upgrade}GET / HTTP/1.0\r\nHost");
    let expected = format!("{unchanged}{}GET / HTTP/1.0\r\nHost", upgrade.replace("1.0", "1.1"));
    for size in 1..=input.len() {
        assert_eq!(read(input.as_bytes(), &[size]), expected.as_bytes(), "{size}");
    }
}

#[test]
fn a_head_of_http_1_0_is_not_held_beyond_the_limit() {
    let input = format!("GET / HTTP/1.0\r\nUpgrade: websocket\r\nCookie: {}\r\n\r\n", "a".repeat(2 * OLD_HEAD_MAX));
    assert_eq!(read(input.as_bytes(), &[100]), input.as_bytes());
}

proptest! {
    #[test]
    fn only_the_urls_of_a_connection_change(
        requests in vec(("[a-z=&\"<>{}]{0,20}", rest_of_request()), 1..5),
        first_frame_byte in prop::sample::select(vec![0x01, 0x02, 0x41, 0x42, 0x81, 0x82, 0x89, 0xC1]),
        sizes in vec(1..200_usize, 1..5),
    ) {
        let (mut input, mut expected) = (Vec::new(), Vec::new());
        for (query, rest) in requests {
            let encoded = query.replace('"', "%22").replace('<', "%3C").replace('>', "%3E");
            input.extend(format!("POST /?{query}{rest}").bytes());
            expected.extend(format!("POST /?{encoded}{rest}").bytes());
        }
        // A client's WebSocket frame has the mask bit in its second byte.
        for bytes in [&mut input, &mut expected] {
            bytes.extend([first_frame_byte, 0xA0].into_iter().chain(DECOY.bytes()));
        }
        prop_assert_eq!(read(&input, &sizes), expected);
    }

    #[test]
    fn any_input_gives_the_same_output_in_any_pieces(
        input in "(GET /|[ ?\"<0-9;é]|\r\n|\n|Content-Length: |Transfer-Encoding: | HTTP/1\\.0|Upgrade: websocket){0,60}",
        sizes in vec(1..20_usize, 1..5),
    ) {
        prop_assert_eq!(read(input.as_bytes(), &sizes), read(input.as_bytes(), &[4096]));
    }
}
