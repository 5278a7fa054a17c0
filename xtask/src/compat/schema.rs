//! Lists the fields that a JSON Schema describes.

use serde_json::Value;

/// The dotted paths of all fields of `schema`, each after `prefix`. References point into `document`. Arrays and
/// alternatives add nothing to a path, and neither do the names of types, which are free to change.
pub(super) fn fields(document: &Value, schema: &Value, prefix: &str) -> Vec<String> {
    let mut fields = Vec::new();
    walk(document, schema, prefix, &[], &mut fields);
    fields
}

/// `open` holds the references that are being expanded, so that a recursive type ends.
fn walk(document: &Value, schema: &Value, path: &str, open: &[&str], fields: &mut Vec<String>) {
    if let Some(reference) = schema["$ref"].as_str().filter(|reference| !open.contains(reference))
        && let Some(target) = document.pointer(reference.trim_start_matches('#'))
    {
        walk(document, target, path, &[open, &[reference]].concat(), fields);
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        walk(document, field, &path, open, fields);
        fields.push(path);
    }
    let alternatives = ["allOf", "anyOf", "oneOf"].iter().filter_map(|key| schema[key].as_array()).flatten();
    for part in alternatives.chain(["items", "additionalProperties"].iter().filter_map(|key| schema.get(key))) {
        walk(document, part, path, open, fields);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fields_are_found_behind_references_arrays_and_alternatives() {
        let node = json!({"$ref": "#/types/Node"});
        let document = json!({"types": {"Node": {"properties": {"name": {}, "next": node}}}});
        let schema = json!({"properties": {"nodes": {"items": {"anyOf": [node, {"type": "null"}]}}}});
        assert_eq!(fields(&document, &schema, "body"), ["body.nodes.name", "body.nodes.next", "body.nodes"]);
    }
}
