//! Tests how journeys and users' files are read, and the errors for their mistakes.

use serde_json::json;

use super::template::Scope;
use super::*;

/// Compiles a journey that connects on line 2, and has these steps from line 3.
fn after_connect(steps: &str) -> Result<Journey, JourneyError> {
    compile::journey(&format!("journey = [\n{{ connect = '/' }},\n{steps}]"), &["name".to_owned()], 2)
}

#[test]
fn a_mistake_names_its_line() {
    for (steps, expected) in [
        ("{ emitt = ['a'] }", "line 3: unknown step `emitt`"),
        ("{ emit = ['a'], form = {} }", "line 3: `emit` has no key `form`"),
        ("{ repeat = 2, steps = [\n{ emit = ['a',\n'{nmae}'] }] }", "line 5: unknown variable `{nmae}`"),
        ("{ emit = ['a', '{id}'], ack = { id = '0' } }", "line 3: unknown variable `{id}`"),
        ("{ think = '5s..1s' }", "line 3: `5s..1s` must begin"),
        ("{ get = 'login' }", "line 3: `get` must begin with /"),
        ("{ wait = 'a', seat = 2 }", "line 3: a group of 2 has no seat 2"),
        ("{ connect = '/b' }", "line 3: a journey has one `connect`"),
        ("{ emit = 'a', to = 'others' }", "line 3: `to` needs a `{probe}`"),
        ("{ repeat = 'forever', steps = [{ emit = 'a' }, { think = '1s', seat = 0 }] }", "line 3: seat 1 would"),
        ("'think'", "line 3: invalid type"),
    ] {
        let error = after_connect(steps).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    assert!(compile::journey("journey = []", &[], 1).unwrap_err().to_string().contains("empty"));
    let tables = compile::journey("[[journey]]\nconnect = '/'\n[[journey]]\nemit = ['{x}']", &[], 1);
    assert!(tables.unwrap_err().to_string().starts_with("line 4"));
}

#[test]
fn the_activity_begins_with_the_first_probe_or_repeat() {
    for (steps, activity) in [
        ("{ emit = 'join' }, { wait = 'joined' }", 3),
        ("{ wait = 'hello' }, { repeat = 2, steps = [{ emit = 'a' }] }", 2),
        ("{ think = '1s' }, { wait = 'a', seat = 1 }, { emit = ['a', '{probe}'], seat = 0 }", 1),
    ] {
        assert_eq!(after_connect(steps).unwrap().activity, activity, "{steps}");
    }
}

#[test]
fn the_name_of_a_step_stays_on_one_line() {
    let journey = after_connect(r#"{ emit = "a\nb\u009b\u202eé" }"#).unwrap();
    assert_eq!(journey.steps[1].label, r"emit a\nb\u{9b}\u{202e}é");
}

#[test]
fn only_a_lone_variable_keeps_its_type() {
    let written =
        vec!["{seat}", "s{seat}", "{seat:text}", "{User ID}", "{user_id:number}", "{{seat}}", "{\"a\":{seat}}"];
    let template = Scope::new(&["user_id".to_owned()]).json(&written.into()).unwrap();
    let value = template.render(&|variable, _| Some(if variable == Variable::Seat { json!(1) } else { json!("7") }));
    assert_eq!(value.unwrap(), json!([1, "s1", "1", "7", 7, "{seat}", "{\"a\":1}"]));
}

#[test]
fn a_table_reads_the_same_in_each_form() {
    for text in [
        "name,password\n007,\"a,\"\"b\"",
        "sep=;\nName;Password;\n\n007;\"a,\"\"b\";\n;;\n",
        "Test users, May\n\nname\tpassword\n007\ta,\"b\n",
        "name | password\n007 | a,\"b\n",
    ] {
        let table = Table::parse(text, "{name} {password}").unwrap();
        assert_eq!(table.columns(), ["name", "password"]);
        assert_eq!([table.row(0), table.row(1)], [["007", "a,\"b"]; 2], "{text}");
    }
}

#[test]
fn a_broken_table_is_refused_without_quoting_a_value() {
    assert!(Table::parse("a,hunter2\nb,c", "{name}").unwrap().columns().is_empty());
    for (text, expected) in [
        ("name,password\n\na,hunter2,c", "line 3: the header has 2 columns"),
        ("name,password\nhunter2", "line 2: the header has 2 columns"),
        ("name,password\na,\"hunter2\nb,c", "line 2: a quote"),
        ("name,Name\na,hunter2", "line 1: two columns"),
        ("name,password", "no user"),
    ] {
        let error = Table::parse(text, "{name} {password}").err().unwrap();
        assert!(error.starts_with(expected) && !error.contains("hunter2"), "{error}");
    }
}
