//! Checks that installations in one namespace do not select each other's pods.
//!
//! A StatefulSet's own selector is exempt: it cannot be changed, and its controller manages only pods with its name.

use super::{name, pod, selectors, selects};
use serde_json::Value;

/// Lists the objects that select a pod of another installation.
pub(super) fn crossed_selectors(installations: &[&[Value]]) -> Vec<String> {
    let mut findings = Vec::new();
    for (index, own) in installations.iter().enumerate() {
        let others = installations.iter().enumerate().filter(|(other, _)| *other != index);
        for other in others.flat_map(|(_, objects)| *objects) {
            let crosses = |object: &&Value| {
                let exempt = usize::from(object["kind"] == "StatefulSet");
                selectors(object).skip(exempt).any(|selector| selects(selector, pod::labels(other)))
            };
            findings.extend(
                own.iter().filter(crosses).map(|object| {
                    format!("{} `{}` selects the pods of `{}`", object["kind"], name(object), name(other))
                }),
            );
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn installation(name: &str, selector: &Value) -> [Value; 2] {
        let template = json!({"metadata": {"labels": {"app": "starling", "cluster": name}}});
        [
            json!({"kind": "StatefulSet", "metadata": {"name": name}, "spec": {"template": template}}),
            json!({"kind": "Service", "metadata": {"name": name}, "spec": {"selector": selector}}),
        ]
    }

    #[test]
    fn a_service_that_selects_both_installations_is_found() {
        let blue = installation("blue", &json!({"cluster": "blue"}));
        let green = installation("green", &json!({"cluster": "green"}));
        assert_eq!(crossed_selectors(&[&blue, &green]), Vec::<String>::new());
        let wide = installation("green", &json!({"app": "starling"}));
        assert_eq!(crossed_selectors(&[&blue, &wide]), ["\"Service\" `green` selects the pods of `blue`"]);
    }
}
