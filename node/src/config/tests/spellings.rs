//! Tests that common variations in files and variables load like the clean form, or fail with an error that names the
//! cause.

use super::*;

fn config_of(text: &str) -> NodeConfig {
    from_file(text).unwrap_or_else(|problems| panic!("{text}: {problems:?}"))
}

#[test]
fn other_spellings_of_a_value_mean_the_same() {
    for (key, typed, clean) in [
        ("server.listen", r#""LocalHost:4000""#, r#""127.0.0.1:4000""#),
        ("server.shards", r#"" 3""#, "3"),
        ("server.demo", r#""True""#, "true"),
        ("server.allowed_origins", r#""https://a.example/""#, r#"["https://a.example"]"#),
        ("server.trusted_proxies", r#"[" 10.0.0.0/8 "]"#, r#"["10.0.0.0/8"]"#),
        ("socketio.path", r#""/ws""#, r#""/ws/""#),
        ("socketio.max_payload", "2_000_000", r#""2MB""#),
        ("socketio.max_payload", r#""2 mb ""#, r#""2MB""#),
        ("socketio.ping_interval", r#""10 S""#, r#""10s""#),
        ("socketio.ping_interval", r#""500MS""#, r#""500ms""#),
        ("socketio.transports", r#"["WebSocket"]"#, r#"["websocket"]"#),
        ("cluster.minority", r#""Read-Only""#, r#""read_only""#),
        ("log.format", r#""JSON""#, r#""json""#),
        ("log.filter", r#""WARNING""#, r#""warn""#),
        ("log.filter", r#""critical, mesh = warning,""#, r#""error,mesh=warn""#),
    ] {
        let clean = values(&config_of(&format!("{key} = {clean}")));
        assert_ne!(clean, values(&config_of("")), "{key} has its default");
        assert_eq!(values(&config_of(&format!("{key} = {typed}"))), clean, "{key} = {typed}");
    }
}

#[test]
fn a_value_that_would_be_misread_is_refused_with_its_cause() {
    for (text, cause) in [
        (r#"store.dir = "~/starling""#, "not expanded"),
        (r#"store.dir = "$HOME/starling""#, "not expanded"),
        (r#"store.dir = "/data/${POD_NAME}""#, "not expanded"),
        (r#"store.dir = '"/data"'"#, "extra quotes"),
        (r#"store.dir = " /data""#, "spaces"),
        (r#"auth.jwt.max_lifetime = "5M""#, "ambiguous"),
        (r#"log.filter = "verbose""#, "needs a level"),
        (r#"log.filter = "inof,mesh=debug""#, "needs a level"),
        (r#"log.level = "debug""#, r#"did you mean "log.filter"?"#),
        (r#"Server.listen = "127.0.0.1:1""#, r#"did you mean "server"?"#),
        (r#"socketio.PING-INTERVAL = "1s""#, r#"did you mean "ping_interval"?"#),
        (r#"server.health_path = "healthz""#, "must begin with a slash"),
        (r#"socketio.path = "/ws?x""#, "may contain only"),
        ("log.format = “json”", "typographic quote"),
        ("log.format\u{a0}= \"json\"", "U+00A0"),
        ("[[namespace]]\nname = \"/\"\nlog.format = \"json\"", "top of the file"),
        ("[[namespace]]\nname = \"/chat \"", "ends in a space"),
        ("[[namespace]]\nname = \"/{user}-*\"", "a pattern of namespaces"),
        ("[[namespace]]\nname = \"/chat\"\nmax_names = 5", "has no effect"),
        ("[[namespace]]\nname = \"/*\"\nmax_names = 0", "must lie between"),
    ] {
        let problems = from_file(text).expect_err(text);
        assert!(problems.len() == 1 && problems[0].contains(cause), "{text}: {problems:?}");
    }
    for filter in ["mesh", "starling::extensions::backend", "info,quinn", "quinn=trace", "OFF"] {
        assert_eq!(config_of(&format!("log.filter = \"{filter}\"")).log.filter, filter);
    }
}

#[test]
fn a_variable_means_the_same_with_quotes_spaces_and_the_syntax_of_the_file() {
    const ORIGINS: &str = "https://a.example,https://b.example";
    for (key, typed, clean) in [
        ("STORE__DIR", &["\"/data\"", "'/data'", " /data\r"][..], "/data"),
        ("SOCKETIO__ALLOW_EIO3", &["True", "TRUE", "1", "yes", "On", "\"true\""], "true"),
        ("SOCKETIO__SERVE_CLIENT", &["False", "0", "no", "OFF"], "false"),
        ("SOCKETIO__MAX_PAYLOAD", &["2000000", "'2MB'"], "2MB"),
        ("SERVER__TRUSTED_PROXIES", &["10.0.0.1,\n 10.0.0.2\n", "[\n'10.0.0.1',\n'10.0.0.2'\n]"], "10.0.0.1,10.0.0.2"),
        ("SERVER__TRUSTED_PROXIES", &["[10.0.0.1, ::1]", "{10.0.0.1,::1}", "['10.0.0.1', ::1,]"], "10.0.0.1,::1"),
        ("SERVER__LISTEN", &["\"[::1]:9\"", "[::1]:9 "], "[::1]:9"),
        ("SERVER__ALLOWED_ORIGINS", &[r#"["https://a.example", "https://b.example"]"#], ORIGINS),
        ("SERVER__ALLOWED_ORIGINS", &[r#"'["https://a.example","https://b.example"]'"#], ORIGINS),
        ("SERVER__ALLOWED_ORIGINS", &[r#""https://a.example","https://b.example""#], ORIGINS),
    ] {
        let load = |value| values(&from_environment(&format!("STARLING_{key}"), value).expect(value));
        assert_ne!(load(clean), load(""), "{key} has its default");
        for value in typed {
            assert_eq!(load(value), load(clean), "{key}={value}");
        }
        assert_eq!(load("\"\""), load(""), "{key}");
    }
    let dir = |value| from_environment("STARLING_STORE__DIR", value).map(|loaded| loaded.store.dir);
    for (value, cause) in
        [("\"/data", "extra quotes"), ("/data  # SSD", "a comment"), ("/data\rNEXT=1", "a line break")]
    {
        assert!(dir(value).unwrap_err()[0].contains(cause), "{value:?}");
    }
    assert_eq!(dir("'/disk #2'"), Ok("/disk #2".into()));
}

#[test]
fn brackets_that_belong_to_the_items_of_a_list_stay() {
    for (typed, items) in [
        ("[[::1]:1, [::2]:2]", &["[::1]:1", "[::2]:2"][..]),
        ("[::1]:1,[::2]:2", &["[::1]:1", "[::2]:2"]),
        ("[a] b,[c]", &["[a] b", "[c]"]),
        (r#"["[a]"]"#, &["[a]"]),
        ("{user}", &["{user}"]),
    ] {
        let loaded = from_environment("STARLING_SOCKETIO__RECOVERY_IGNORED_COOKIES", typed).expect(typed);
        assert_eq!(loaded.socketio.recovery_ignored_cookies, items, "{typed}");
    }
}

#[test]
fn another_spelling_of_the_variable_of_a_key_is_refused() {
    for (name, meant) in [
        ("STARLING_AUTH_ANONYMOUS", "STARLING_AUTH__ANONYMOUS"),
        ("STARLING_AUTH_JWT_KEY_FILE", "STARLING_AUTH__JWT__KEY_FILE"),
        ("starling_auth__anonymous", "STARLING_AUTH__ANONYMOUS"),
    ] {
        let problems = from_environment(name, "false").unwrap_err();
        assert!(problems[0].starts_with("error[C014]") && problems[0].contains(meant), "{problems:?}");
        assert!(from_environment(name, "").is_ok(), "{name}");
    }
}

#[test]
fn a_variable_that_resembles_a_key_is_reported_with_the_right_name() {
    for (name, meant) in [
        ("STARLING_LOG_LEVEL", "STARLING_LOG__FILTER"),
        ("STARLING_CONFIG", "--config"),
        ("STARLING_COMPRESSION", "STARLING_COMPRESSION__ENABLED"),
        ("STARLING_CONNECT_RATE", "STARLING_WORKERS__CONNECT_RATE"),
        ("STARLING_REDIS_URL", "STARLING_BRIDGE__REDIS__URL"),
        ("STARLING_CLUSTR", "STARLING_CLUSTER?"),
        ("STARLING_RECOVERY", "--recover?"),
        ("STARLING_LOG_FROMAT", "STARLING_LOG__FORMAT"),
        ("STARLING_ADAPTER", "--adapter"),
    ] {
        let warnings = lines(&from_environment(name, "false").unwrap().warnings);
        assert!(warnings[0].starts_with("warning[C031]") && warnings[0].contains(meant), "{warnings:?}");
    }
    let problems = from_environment("STARLING_AUTH__JWT_KEY_FILE", "key").unwrap_err();
    assert!(problems[0].contains("STARLING_AUTH__JWT__KEY_FILE"), "{problems:?}");
    // No warning for variables that users set for shell commands, or that Kubernetes sets for a service named
    // "starling".
    for name in
        ["STARLING_API", "STARLING_KEY", "STARLING_URL", "STARLING_VERSION", "STARLING_PORT", "STARLING_SERVICE_HOST"]
    {
        assert_eq!(from_environment(name, "x").unwrap().warnings, [], "{name}");
    }
}

#[test]
fn a_file_is_read_in_the_encodings_and_line_ends_of_common_editors() {
    const TEXT: &str = "# Grüße\n[[namespace]]\nname = \"/bücher\"\n";
    let read = |bytes: &[u8]| {
        let file = key_file(bytes);
        let sources = Sources { file: Some(File::read(file.path().display().to_string())), ..sources(None) };
        load(&sources).map(|config| values(&config)).map_err(|problems| lines(&problems).concat())
    };
    let (marked, windows) = (format!("\u{feff}{TEXT}"), format!("\u{feff}{}", TEXT.replace('\n', "\r\n")));
    for bytes in [
        marked.as_bytes().to_vec(),
        TEXT.replace('\n', "\r").into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ] {
        assert_eq!(read(&bytes), Ok(values(&config_of(TEXT))), "{bytes:?}");
    }
    assert!(read(b"[log]\n# Gr\xfc\xdfe\n").unwrap_err().contains("line 2 is not UTF-8"));
    let unmarked: Vec<u8> = TEXT.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(read(&unmarked).unwrap_err().contains("line 1 is not UTF-8 text"));
}

#[test]
fn the_audience_is_one_name_or_a_list() {
    let key = key_file(b"0123456789abcdef0123456789abcdef");
    for (written, names) in [(r#""cn=a,dc=b""#, &["cn=a,dc=b"][..]), (r#"["web", "ios"]"#, &["web", "ios"])] {
        let text = format!("auth.jwt = {{key_file = \"{}\", audience = {written}}}", key.path().display());
        let loaded = from_file(&text).unwrap();
        assert_eq!(loaded.auth.jwt.audiences().collect::<Vec<_>>(), names);
        assert_eq!(values(&config_of(&loaded.show(false))), values(&loaded));
    }
}
