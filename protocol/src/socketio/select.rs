//! Reads one string or number from JSON text, without building a value tree.
//!
//! Invariant: it terminates without a panic on any text, and recurses at most once for each step of the path.

use std::borrow::Cow;

use super::json::{Cursor, unescape_lossy};

/// One step from an array or object to a value in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// An element of an array.
    Index(usize),
    /// A field of an object. If the field is repeated, the last one counts, as in every client's JSON parser.
    Field(String),
}

/// The text of the string or number at `path` in `json`. Equal numbers have equal texts.
///
/// A path continues into a string that contains JSON, as a client sends it after `JSON.stringify`.
pub fn select<'a>(json: &'a str, path: &[Step]) -> Option<Cow<'a, str>> {
    let mut cursor = Cursor::new(json);
    for (at, step) in path.iter().enumerate() {
        cursor = match (cursor.peek()?, step) {
            (b'[', Step::Index(index)) => element(cursor, *index)?,
            (b'{', Step::Field(name)) => field(cursor, name)?,
            (b'"', _) => {
                let inner = Some(unescape_lossy(cursor.scalar())).filter(|text| text.starts_with(['[', '{']))?;
                return Some(select(&inner, &path[at..])?.into_owned().into());
            }
            _ => return None,
        };
    }
    match cursor.peek()? {
        b'"' => Some(unescape_lossy(cursor.scalar())),
        b'-' | b'0'..=b'9' => Some(number_text(cursor.scalar())),
        _ => None,
    }
}

fn element(mut cursor: Cursor<'_>, index: usize) -> Option<Cursor<'_>> {
    cursor.eat("[");
    for _ in 0..index {
        cursor.skip_value();
        cursor.eat(",").then_some(())?;
    }
    Some(cursor)
}

fn field<'a>(mut cursor: Cursor<'a>, name: &str) -> Option<Cursor<'a>> {
    let mut found = None;
    cursor.eat("{");
    while cursor.peek() == Some(b'"') {
        let key = cursor.scalar();
        cursor.eat(":");
        if is_name(key, name) {
            found = Some(cursor.clone());
        }
        cursor.skip_value();
        cursor.eat(",");
    }
    found
}

/// Whether the JSON string `key` has the text `name`. Most keys differ in their first byte.
fn is_name(key: &str, name: &str) -> bool {
    let may_match = |first: &u8| *first == b'\\' || name.as_bytes().first() == Some(first);
    key.as_bytes().get(1).is_some_and(may_match) && unescape_lossy(key) == name
}

fn number_text(number: &str) -> Cow<'_, str> {
    match number.contains(['.', 'e', 'E']).then(|| number.parse::<f64>()) {
        Some(Ok(value)) => value.to_string().into(),
        Some(Err(_)) | None => number.into(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn path() -> [Step; 2] {
        [Step::Index(1), Step::Field("game".to_owned())]
    }

    #[test]
    fn a_string_or_number_is_found_as_the_application_would_read_it() {
        for (json, expected) in [
            (r#"["join",{"game":"a7"}]"#, Some("a7")),
            (r#" [ "jo]in" , { "x" : [ {"game": 1}, "}" ] , "game" : "\u00e9" } ] "#, Some("é")),
            (r#"["join",{"game":"first","g\u0061me":"last"}]"#, Some("last")),
            (r#"["join","{\"game\":\"nested\"}"]"#, Some("nested")),
            (r#"["join",{"game":12}]"#, Some("12")),
            (r#"["join",{"game":1.2e1}]"#, Some("12")),
            (r#"["join",{"game":{"_placeholder":true,"num":0}}]"#, None),
            (r#"["join",{"game":null}]"#, None),
            (r#"["join",{"games":"a"},{"game":"b"}]"#, None),
            (r#"["join"]"#, None),
        ] {
            assert_eq!(select(json, &path()).as_deref(), expected, "{json}");
        }
    }

    proptest! {
        #[test]
        fn any_text_has_a_result(text in r#"(\[|\]|\{|\}|,|:|"|\\|"game"|1|é| ){0,24}"#) {
            prop_assert!(select(&text, &path()).is_none_or(|found| found.len() <= 3 * text.len()));
        }
    }
}
