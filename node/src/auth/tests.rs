//! Tests of token verification against known attacks and against the formats that real issuers produce.

use std::{fs, path::PathBuf, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use proptest::prelude::*;
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair},
};
use serde_json::{Value, json};

use super::*;

const NOW_MS: u64 = 1_700_000_000_000;
const NOW: u64 = NOW_MS / 1_000;
const SECRET: &[u8] = b"a secret of tests, 32 bytes or longer";

/// Public keys of RFC 7515, A.2 and A.3, and RFC 8037, A.2.
const RSA: &str = "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ";
const EC: [&str; 2] = ["f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"];
const ED: &str = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";

fn encoded(part: &Value) -> String {
    URL_SAFE_NO_PAD.encode(part.to_string())
}

/// Builds a token with any header, signed by `sign`.
fn token(header: &Value, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let signed = format!("{}.{}", encoded(header), encoded(claims));
    let signature = URL_SAFE_NO_PAD.encode(sign(signed.as_bytes()));
    format!("{signed}.{signature}")
}

fn with_secret(secret: &[u8]) -> impl FnOnce(&[u8]) -> Vec<u8> {
    move |text| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), text).as_ref().to_vec()
}

fn signed(claims: &Value) -> String {
    token(&json!({"alg": "HS256"}), claims, with_secret(SECRET))
}

fn jwt(algorithm: Algorithm) -> Jwt {
    Jwt { algorithm, ..Auth::default().jwt }
}

fn set(algorithm: Algorithm, keys: &Value) -> Keys {
    Keys::of_set(json!({ "keys": keys }).to_string().as_bytes(), algorithm).unwrap()
}

fn oct(kid: &str, secret: &[u8]) -> Value {
    json!({"kty": "oct", "kid": kid, "k": URL_SAFE_NO_PAD.encode(secret)})
}

fn ours() -> Keys {
    set(Algorithm::Hs256, &json!([{"kty": "oct", "k": URL_SAFE_NO_PAD.encode(SECRET)}]))
}

fn verified(token: &str) -> Result<Claims, BadToken> {
    verify_token(token, &ours(), &jwt(Algorithm::Hs256), NOW_MS)
}

/// Signs these claims correctly and returns the error that verification gives.
fn wrong(claims: &Value) -> BadToken {
    verified(&signed(claims)).unwrap_err()
}

fn ann() -> Value {
    json!({"sub": "ann", "exp": NOW + 60})
}

fn with(more: &Value) -> Value {
    let mut claims = ann();
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    claims
}

#[test]
fn a_token_names_its_user() {
    let claims = verified(&signed(&with(&json!({"iat": NOW, "info": {"name": "Ann"}, "other": [1]})))).unwrap();
    assert_eq!((&*claims.sub, claims.exp.0), ("ann", NOW + 60));
    assert_eq!(claims.info.unwrap().get(), r#"{"name":"Ann"}"#);
}

#[test]
fn attack_no_algorithm() {
    for alg in ["none", "None", "NONE", ""] {
        let bare = token(&json!({ "alg": alg }), &ann(), |_| Vec::new());
        assert_eq!(verified(&bare).unwrap_err(), BadToken::Algorithm(Algorithm::Hs256), "{alg}");
    }
    let unsigned = token(&json!({"alg": "HS256"}), &ann(), |_| Vec::new());
    assert_eq!(verified(&unsigned).unwrap_err(), BadToken::Signature);
    assert_eq!(verified(&token(&json!({}), &ann(), with_secret(SECRET))).unwrap_err(), BadToken::Malformed);
}

#[test]
fn attack_algorithm_confusion() {
    // A public key is not secret, so a token that uses it as an HMAC secret must be rejected.
    let rsa = set(Algorithm::Rs256, &json!([{"kty": "RSA", "n": RSA, "e": "AQAB"}]));
    let public = URL_SAFE_NO_PAD.decode(RSA).unwrap();
    for alg in ["HS256", "RS256"] {
        let forged = token(&json!({ "alg": alg }), &ann(), with_secret(&public));
        assert!(verify_token(&forged, &rsa, &jwt(Algorithm::Rs256), NOW_MS).is_err(), "{alg}");
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key.pem");
    fs::write(&path, pem(&KeyOf::Ed.info())).unwrap();
    let wrong = Keys::read(&Jwt { key_file: Some(path), ..jwt(Algorithm::Hs256) }).unwrap_err();
    assert!(wrong.contains("HS256 needs a secret"), "{wrong}");
}

#[test]
fn attack_keys_embedded_in_the_token() {
    let mine = b"the attacker's own secret, long enough";
    let header = json!({
        "alg": "HS256", "jku": "https://evil.example/jwks.json", "x5u": "https://evil.example/cert",
        "jwk": {"kty": "oct", "k": URL_SAFE_NO_PAD.encode(mine)}, "x5c": ["AAAA"],
    });
    assert_eq!(verified(&token(&header, &ann(), with_secret(mine))).unwrap_err(), BadToken::Signature);
    assert!(verified(&token(&header, &ann(), with_secret(SECRET))).is_ok(), "embedded keys are ignored");
}

#[test]
fn attack_a_key_under_another_key_id() {
    let (a, b) = (b"the secret of tenant a, long enough!!", b"the secret of tenant b, long enough!!");
    let keys = set(Algorithm::Hs256, &json!([oct("a", a), oct("b", b)]));
    let try_as = |kid: &Value, secret: &[u8]| {
        let token = token(&json!({"alg": "HS256", "kid": kid}), &ann(), with_secret(secret));
        verify_token(&token, &keys, &jwt(Algorithm::Hs256), NOW_MS).map(|claims| claims.sub)
    };
    assert_eq!(try_as(&json!("a"), a), Ok("ann".to_owned()));
    assert_eq!(try_as(&json!("a"), b), Err(BadToken::Signature));
    assert_eq!(try_as(&json!("c"), a), Err(BadToken::UnknownKey));
    assert_eq!(try_as(&json!(null), b), Ok("ann".to_owned()), "without a key id, every key is tried");
    assert_eq!(try_as(&json!(["a"]), a), Err(BadToken::Malformed));
}

#[test]
fn attack_expired_and_not_yet_valid() {
    assert_eq!(wrong(&with(&json!({"exp": NOW}))), BadToken::Expired);
    assert_eq!(wrong(&with(&json!({"exp": NOW - 1}))), BadToken::Expired);
    assert_eq!(wrong(&with(&json!({"nbf": NOW + 31}))), BadToken::Early);
    assert!(verified(&signed(&with(&json!({"nbf": NOW + 30, "exp": NOW as f64 + 1.5})))).is_ok());
    assert_eq!(wrong(&with(&json!({"exp": u64::MAX}))), BadToken::Lifetime);
    let long = json!({"iat": NOW - 40 * 86_400, "exp": NOW + 60});
    assert_eq!(wrong(&with(&long)), BadToken::Lifetime, "the lifetime counts from iat");
}

#[test]
fn attack_an_issue_time_in_the_future() {
    let later = NOW + 400 * 86_400;
    assert_eq!(wrong(&with(&json!({"iat": later, "exp": later + 60}))), BadToken::IssuedInFuture);
    assert_eq!(wrong(&with(&json!({"iat": NOW_MS, "exp": NOW_MS + 900}))), BadToken::Milliseconds("iat"));
    assert_eq!(wrong(&with(&json!({"exp": NOW_MS + 900_000}))), BadToken::Milliseconds("exp"));
    let gate = authenticator(&Auth::default());
    let ahead = gate.verify(&signed(&with(&json!({"iat": NOW + 30}))), NOW_MS).unwrap();
    gate.revoked_mut().add((RevocationScope::User("ann".into()), Span { issued_before: NOW + 1, until: NOW + 90 }));
    assert_eq!(gate.revoked().check(&ahead), Err(BadToken::Revoked));
}

#[test]
fn a_set_without_a_usable_key_replaces_the_previous_one() {
    let gate = authenticator(&Auth::default());
    let set = br#"{"keys":[{"kid":7},{"kty":"oct","k":"c2hvcnQ"},{"kty":"EC"}]}"#;
    assert!(gate.replace_keys(LoadedKeys::in_set(set, Algorithm::Hs256, "the set").unwrap()));
    assert_eq!(gate.verify(&signed(&ann()), NOW_MS).unwrap_err(), BadToken::UnknownKey.into());
}

#[test]
fn attack_wrong_audience_and_issuer() {
    let wanted = Jwt {
        audience: crate::config::Audiences(vec!["chat".into()]),
        issuer: Some("us".into()),
        ..jwt(Algorithm::Hs256)
    };
    let verified = |more: Value| verify_token(&signed(&with(&more)), &ours(), &wanted, NOW_MS).map(|_| ());
    assert_eq!(verified(json!({"aud": "chat", "iss": "us"})), Ok(()));
    assert_eq!(verified(json!({"aud": ["mail", "chat"], "iss": "us"})), Ok(()));
    assert_eq!(verified(json!({"iss": "us"})), Err(BadToken::Audience));
    assert_eq!(verified(json!({"aud": "mail", "iss": "us"})), Err(BadToken::Audience));
    assert_eq!(verified(json!({"aud": "chat"})), Err(BadToken::Issuer));
    assert_eq!(verified(json!({"aud": "chat", "iss": "them"})), Err(BadToken::Issuer));
    assert_eq!(
        wrong(&with(&json!({"aud": "mail"}))),
        BadToken::Audience,
        "a token with an audience is rejected if none is configured"
    );
}

#[test]
fn attack_oversized_and_malformed() {
    let padded =
        |bytes| authenticator(&Auth::default()).verify(&signed(&with(&json!({"pad": "x".repeat(bytes)}))), NOW_MS);
    assert!(padded(11_000).is_ok());
    assert!(padded(13_000).unwrap_err().message.contains("limits.connect_bytes"));
    let good = signed(&ann());
    let [header, claims, signature] = good.split('.').collect::<Vec<_>>()[..] else { panic!("{good}") };
    for bad in [
        String::new(),
        "..".into(),
        "a.b".into(),
        format!("{header}.{claims}"),
        format!("{good}."),
        format!("{good}.{signature}"),
        format!("{header}.{claims}={}.{signature}", ""),
        format!("{header}=.{claims}.{signature}"),
    ] {
        assert!(verified(&bad).is_err(), "{bad}");
    }
}

#[test]
fn attack_duplicate_or_mistyped_claims() {
    let raw = |claims: &str| {
        let text = format!("{}.{}", encoded(&json!({"alg": "HS256"})), URL_SAFE_NO_PAD.encode(claims));
        let signature = URL_SAFE_NO_PAD.encode(with_secret(SECRET)(text.as_bytes()));
        verified(&format!("{text}.{signature}")).map(|claims| claims.sub)
    };
    let exp = NOW + 60;
    assert_eq!(raw(&format!(r#"{{"sub":"ann","exp":{exp}}}"#)), Ok("ann".to_owned()));
    for bad in [
        format!(r#"{{"sub":"ann","exp":{exp},"sub":"root"}}"#),
        format!(r#"{{"sub":"ann","exp":1,"exp":{exp}}}"#),
        format!(r#"{{"sub":"ann","exp":"{exp}"}}"#),
        format!(r#"{{"sub":[7],"exp":{exp}}}"#),
        format!(r#"{{"sub":"","exp":{exp}}}"#),
        format!(r#"{{"exp":{exp}}}"#),
        format!(r#"{{"sub":"ann","exp":{exp},"nbf":"never"}}"#),
        format!(r#"{{"sub":"ann","exp":{exp},"aud":7}}"#),
        r#"{"sub":"ann","exp":-1}"#.to_owned(),
        r#"{"sub":"ann"}"#.to_owned(),
        "[]".to_owned(),
    ] {
        assert!(matches!(raw(&bad), Err(BadToken::Claims(_))), "{bad}");
    }
}

#[test]
fn attack_a_critical_header() {
    let header = json!({"alg": "HS256", "crit": ["exp"], "exp": 1});
    assert_eq!(verified(&token(&header, &ann(), with_secret(SECRET))).unwrap_err(), BadToken::Critical);
}

/// The examples of the specifications: RFC 7515, A.1 to A.3; RFC 8037, A.4.
#[test]
fn the_examples_of_the_specifications_verify() {
    const CLAIMS: &str =
        "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
    let examples = [
        (
            Algorithm::Hs256,
            json!({"kty": "oct", "k": "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow"}),
            format!("eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.{CLAIMS}.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"),
        ),
        (
            Algorithm::Rs256,
            json!({"kty": "RSA", "n": RSA, "e": "AQAB", "use": "sig", "alg": "RS256"}),
            format!(
                "eyJhbGciOiJSUzI1NiJ9.{CLAIMS}.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw"
            ),
        ),
        (
            Algorithm::Es256,
            json!({"kty": "EC", "crv": "P-256", "x": EC[0], "y": EC[1]}),
            format!("eyJhbGciOiJFUzI1NiJ9.{CLAIMS}.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q"),
        ),
        (
            Algorithm::EdDsa,
            json!({"kty": "OKP", "crv": "Ed25519", "x": ED}),
            "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc.hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg".to_owned(),
        ),
    ];
    for (algorithm, key, token) in examples {
        let keys = set(algorithm, &json!([key]));
        let claims = jws::verify_signature(&token, &keys).unwrap();
        assert!(claims.starts_with(b"{\"iss\":\"joe\"") || claims == b"Example of Ed25519 signing", "{algorithm:?}");
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let mut changed = URL_SAFE_NO_PAD.decode(signature).unwrap();
        changed[9] ^= 1;
        let changed = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(changed));
        assert_eq!(jws::verify_signature(&changed, &keys), Err(BadToken::Signature), "{algorithm:?}");
    }
}

/// A public key to encode for a PEM file.
enum KeyOf {
    Ec(Vec<u8>),
    Ed,
}

impl KeyOf {
    fn info(&self) -> Vec<u8> {
        let (kind, key) = match self {
            KeyOf::Ec(key) => (rustls_pki_types::alg_id::ECDSA_P256, key.clone()),
            KeyOf::Ed => (rustls_pki_types::alg_id::ED25519, URL_SAFE_NO_PAD.decode(ED).unwrap()),
        };
        yasna::construct_der(|writer| {
            writer.write_sequence(|fields| {
                let kind = [&[0x30, u8::try_from(kind.len()).unwrap()], kind.as_ref()].concat();
                fields.next().write_der(&kind);
                fields.next().write_bitvec_bytes(&key, key.len() * 8);
            });
        })
    }
}

fn pem(info: &[u8]) -> String {
    let text = base64::engine::general_purpose::STANDARD.encode(info);
    format!("-----BEGIN PUBLIC KEY-----\n{text}\n-----END PUBLIC KEY-----\n")
}

#[test]
fn keys_rotate_with_an_overlap() {
    let random = SystemRandom::new();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys.pem");
    let made: Vec<EcdsaKeyPair> = (0..3)
        .map(|_| {
            let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8.as_ref(), &random).unwrap()
        })
        .collect();
    let file = |pairs: &[EcdsaKeyPair]| -> String {
        pairs.iter().map(|pair| pem(&KeyOf::Ec(pair.public_key().as_ref().to_vec()).info())).collect()
    };
    fs::write(&path, file(&made[1..])).unwrap();
    fs::write(dir.path().join("keys.pem.previous"), file(&made[..1])).unwrap();
    let wanted = Jwt { key_file: Some(path), ..jwt(Algorithm::Es256) };
    let keys = Keys::read(&wanted).unwrap();
    for pair in &made {
        let token = token(&json!({"alg": "ES256"}), &ann(), |text| pair.sign(&random, text).unwrap().as_ref().to_vec());
        assert!(verify_token(&token, &keys, &wanted, NOW_MS).is_ok());
    }
    assert!(keys == Keys::read(&wanted).unwrap(), "nothing changed");
    fs::remove_file(dir.path().join("keys.pem.previous")).unwrap();
    assert!(keys != Keys::read(&wanted).unwrap());
    let wrong = Keys::read(&Jwt { algorithm: Algorithm::EdDsa, ..wanted }).unwrap_err();
    assert!(wrong.contains("not suitable for EdDSA"), "{wrong}");
}

#[test]
fn an_ed25519_key_file_is_usable() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key.pem");
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let x = URL_SAFE_NO_PAD.encode(pair.public_key());
    let keys = set(Algorithm::EdDsa, &json!([{"kty": "OKP", "crv": "Ed25519", "x": x}]));
    let token = token(&json!({"alg": "EdDSA"}), &ann(), |text| pair.sign(text).as_ref().to_vec());
    assert!(verify_token(&token, &keys, &jwt(Algorithm::EdDsa), NOW_MS).is_ok());
    fs::write(&path, pem(&KeyOf::Ed.info())).unwrap();
    let wanted = Jwt { key_file: Some(path), ..jwt(Algorithm::EdDsa) };
    assert!(Keys::read(&wanted).unwrap() == set(Algorithm::EdDsa, &json!([{"kty": "OKP", "crv": "Ed25519", "x": ED}])));
}

#[test]
fn a_file_without_a_usable_key_gets_a_specific_error() {
    let dir = tempfile::tempdir().unwrap();
    let read = |name: &str, text: &str, wanted: fn(PathBuf) -> Jwt| {
        let path = dir.path().join(name);
        fs::write(&path, text).unwrap();
        Keys::read(&wanted(path)).unwrap_err()
    };
    let file = |path| Jwt { key_file: Some(path), ..jwt(Algorithm::Hs256) };
    let pem_file = |path| Jwt { key_file: Some(path), ..jwt(Algorithm::Es256) };
    let jwks = |path| Jwt { jwks: Some(KeySet::File(path)), ..jwt(Algorithm::Rs256) };
    let oct = |path| Jwt { jwks: Some(KeySet::File(path)), ..jwt(Algorithm::Hs512) };
    for (wrong, why) in [
        (read("short", "secret", file), "holds 6 bytes, a key needs 32"),
        (read("text", "no PEM", pem_file), "holds no public key"),
        (read("set", r#"{"keys":[{"kty":"EC","crv":"P-256"}]}"#, jwks), "holds no key for RS256"),
        (
            read("weak", r#"{"keys":[{"kty":"oct","kid":"w","k":"c2VjcmV0"}]}"#, oct),
            r#"has a key "w" that holds 6 bytes"#,
        ),
        (read("none", "{}", jwks), "is not a JSON Web Key Set"),
    ] {
        assert!(wrong.contains(why), "{wrong}");
    }
}

fn authenticator(settings: &Auth) -> Authenticator {
    let keys = Some(ArcSwap::from_pointee(ours()));
    Authenticator { auth: ArcSwap::from_pointee(settings.clone()), keys, rooms_max: 3.into(), ..Authenticator::open() }
}

/// Signs a token that is valid now by the system clock.
fn fresh(more: &Value) -> String {
    let mut claims = with(more);
    claims["exp"] = (clock::wall_ms() / 1_000 + 60).into();
    signed(&claims)
}

#[test]
fn a_token_is_taken_from_auth_then_from_the_header_then_from_the_cookie() {
    let gate = authenticator(&Auth { anonymous: false, cookie: Some("session".into()), ..Auth::default() });
    let wanted: Vec<HeaderName> = gate.headers().collect();
    let user = |auth: Option<Value>, lines: &[(&'static str, String)]| {
        let lines = lines.iter().map(|(name, line)| (HeaderName::from_static(name), line.parse().unwrap()));
        let headers = handshake::Headers::of(&wanted, &lines.collect());
        let auth = auth.map(|auth| auth.to_string());
        let address = [127, 0, 0, 1].into();
        let client = Handshake {
            namespace: "/",
            socket: "x",
            auth: auth.as_deref(),
            address,
            headers: &headers,
            authenticator: &gate,
        };
        client.identity().map(|identity| identity.user.unwrap().to_string()).map_err(|why| why.message.into_owned())
    };
    let of = |name: &str| fresh(&json!({ "sub": name }));
    let bearer = ("authorization", format!("bearer {}", of("bea")));
    let cookie = ("cookie", format!("theme=dark; session={}", of("cookie")));
    let auth = |token: Value| Some(json!({"token": token, "recovery": true}));
    assert_eq!(user(auth(json!(of("ann"))), &[bearer.clone(), cookie.clone()]).as_deref(), Ok("ann"));
    assert_eq!(user(auth(json!(null)), &[bearer.clone(), cookie.clone()]).as_deref(), Ok("bea"));
    assert_eq!(user(None, &[("authorization", "Basic YTpi".into()), cookie.clone()]).as_deref(), Ok("cookie"));
    assert!(user(None, &[]).unwrap_err().starts_with("token missing"));
    assert!(user(auth(json!("x.y.z")), &[bearer, cookie]).unwrap_err().starts_with("token invalid"));
    assert!(user(auth(json!({"a": 1})), &[]).unwrap_err().starts_with("token invalid"));
}

#[test]
fn a_forged_token_counts_against_the_client_but_an_expired_one_does_not() {
    let gate = authenticator(&Auth::default());
    let refused = |token: &str| gate.verify(token, NOW_MS).unwrap_err();
    assert!(refused(&signed(&with(&json!({"exp": 1})))).blameless);
    assert!(!refused(&token(&json!({"alg": "HS256"}), &ann(), with_secret(b"guessed"))).blameless);
    assert_eq!(refused("x").code, Code::Unauthorized);
}

#[test]
fn a_token_grants_rooms_that_can_be_joined_and_no_more_than_a_socket_may_have() {
    let gate = authenticator(&Auth::default());
    let verify = |more: Value| gate.verify(&signed(&with(&more)), NOW_MS);
    let grant =
        verify(json!({"rooms": ["a*", "b"], "caps": [{"rooms": "c:*", "allow": ["publish"]}]})).unwrap().grant.unwrap();
    assert_eq!((&*grant.rooms, grant.capabilities.len()), (&["a*".to_owned(), "b".to_owned()][..], 3));
    for bad in [
        json!({"rooms": ["1", "2", "3", "4"]}),
        json!({"rooms": ["a\n"]}),
        json!({"caps": [{"rooms": "*", "allow": ["broadcast"]}]}),
        json!({"caps": [{"rooms": "*"}]}),
    ] {
        let why = verify(bad.clone()).unwrap_err();
        assert!(why.message.starts_with("token invalid: "), "{bad}: {why}");
    }
    assert_eq!(Auth::default().jwt.max_lifetime, Duration::from_secs(30 * 86_400));
}

#[test]
fn a_blank_anywhere_in_the_signature_is_refused_but_a_line_end_after_it_is_not() {
    let (gate, good) = (authenticator(&Auth::default()), signed(&ann()));
    for at in good.rfind('.').unwrap() + 1..=good.len() {
        for (prefix, blank) in [("", " "), ("", "\t"), ("", "\u{a0}"), ("Bearer ", " ")] {
            let token = format!("{prefix}{}{blank}{}", &good[..at], &good[at..]);
            assert!(gate.verify(&token, NOW_MS).is_err(), "{token:?}");
        }
    }
    for token in [format!("{good}\r\n"), format!(" Bearer  {good}\n"), format!("\"{good}\"")] {
        assert!(gate.verify(&token, NOW_MS).is_ok(), "{token:?}");
    }
}

#[test]
fn claims_are_at_most_64_levels_deep() {
    let nested = |claim: &str, levels: usize| {
        let (open, close) = ("[".repeat(levels - 1), "]".repeat(levels - 1));
        let claims = format!(r#"{{"sub":"[[","exp":{},"{claim}":{open}{close}}}"#, NOW + 60);
        let signed = format!("{}.{}", encoded(&json!({"alg": "HS256"})), URL_SAFE_NO_PAD.encode(claims));
        verified(&format!("{signed}.{}", URL_SAFE_NO_PAD.encode(with_secret(SECRET)(signed.as_bytes()))))
    };
    for claim in ["info", "other"] {
        assert!(nested(claim, 64).is_ok());
        for levels in [65, 6_000] {
            assert!(nested(claim, levels).unwrap_err().to_string().contains("more than 64 levels"), "{claim}");
        }
    }
}

proptest! {
    /// Mirrors the token fuzz target, so that the property is also checked without the fuzzer.
    #[test]
    fn arbitrary_text_is_refused_and_signed_claims_are_read_faithfully(
        text in "[ -~]{0,40}(\\.[A-Za-z0-9_-]{0,20}){0,3}",
        claims in proptest::collection::btree_map(
            prop_oneof![Just("sub"), Just("exp"), Just("nbf"), Just("iat"), Just("aud"), Just("rooms"), Just("caps")],
            prop_oneof![
                Just(json!("ann")), Just(json!(null)), Just(json!([])), Just(json!(["a"])), Just(json!(-1)),
                Just(json!(NOW)), Just(json!(NOW + 60)), Just(json!(NOW as f64 + 60.5)), Just(json!({"rooms": "*"})),
            ],
            0..7,
        ),
    ) {
        prop_assert!(verified(&text).is_err());
        let _ = decode_unverified(&text);
        let sent = json!(claims);
        if let Ok(claims) = verified(&signed(&sent)) {
            prop_assert_eq!(sent["sub"].to_string().replace('"', ""), claims.sub);
            prop_assert!(sent["exp"].as_f64() > Some(NOW as f64) && sent["aud"].is_null());
        }
    }
}
