//! JSONP tests: scripts match the reference server, and forms written by engine.io-client 3 round-trip.

use proptest::prelude::*;

use super::*;

#[test]
fn a_response_is_a_call_with_one_string() {
    assert_eq!(script("0", "2:4a"), r#"___eio[0]("2:4a");"#);
    assert_eq!(script("12", "7:42[\"a\"]"), r#"___eio[12]("7:42[\"a\"]");"#);
    assert_eq!(script("0", "a\u{2028}b\u{2029}\u{2028}"), r#"___eio[0]("a\u2028b\u2029\u2028");"#);
}

#[test]
fn non_digits_are_removed_from_the_callback() {
    assert_eq!(script("0](alert(1));//", ""), r#"___eio[01]("");"#);
    assert_eq!(script("", ""), r#"___eio[]("");"#);
}

#[test]
fn a_form_is_read_as_browsers_write_it() {
    assert_eq!(read(b"d=6%3A4hello"), "6:4hello");
    assert_eq!(read(b"x=1&d=4%3A4a+b&d=no"), "4:4a b");
    assert_eq!(read("d=5:4a😀é".as_bytes()), "5:4a😀é");
    assert_eq!(read(b"D=1"), "");
    assert_eq!(read(b"d"), "");
}

#[test]
fn escaped_line_feeds_and_backslashes_are_restored() {
    assert_eq!(unescape(r"a\nb"), "a\nb");
    assert_eq!(unescape(r"a\\nb"), r"a\nb");
    assert_eq!(unescape(r"\\\n\n\\"), "\\\\n\n\\\\");
}

/// The escaping of `doWrite` in engine.io-client 3's `polling-jsonp.js`.
fn escape(data: &str) -> String {
    data.replace("\\n", "\\\n").replace('\n', "\\n")
}

proptest! {
    #[test]
    fn a_form_round_trips(text in "([\\\\n\n]|[a-z0-9+&=%é😀]){0,40}") {
        // Normalize the input: the client escapes a backslash followed by a line feed and a literal `\n` identically.
        // That is harmless, because JSON has no raw line feeds.
        let text = text.replace("\\\n", "\\n");
        let form: String = form_urlencoded::Serializer::new(String::new()).append_pair("d", &escape(&text)).finish();
        prop_assert_eq!(read(form.as_bytes()), text);
    }

    #[test]
    fn the_script_argument_is_the_response(answer: String) {
        let script = script("3", &answer);
        let text = script.strip_prefix("___eio[3](").and_then(|rest| rest.strip_suffix(");")).unwrap();
        let ends_a_line = text.contains(['\u{2028}', '\u{2029}', '\n']);
        prop_assert!(!ends_a_line);
        prop_assert_eq!(serde_json::from_str::<String>(text).unwrap(), answer);
    }
}
