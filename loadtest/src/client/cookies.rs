//! The cookies of one user.
//!
//! All targets count as one site, so `Domain`, `Secure` and `SameSite` are ignored. `Path` and the expiry apply.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::rc::Rc;

use crate::util::clock;

/// The most cookies of one user. As in a browser, a further one replaces the oldest.
const COOKIES_MAX: usize = 180;

/// A handle to a user's cookies, which its requests and its connection share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cookies(Rc<RefCell<Vec<Cookie>>>);

#[derive(Debug, PartialEq, Eq)]
struct Cookie {
    name: String,
    value: String,
    path: String,
    /// The Unix time at which the cookie expires, in seconds.
    expires: u64,
}

impl Cookies {
    /// Stores the `Set-Cookie` headers of the response to a request for `path`.
    pub(super) fn store(&self, headers: &[String], path: &str) {
        let mut cookies = self.0.borrow_mut();
        for cookie in headers.iter().filter_map(|header| Cookie::parse(header, path)) {
            cookies.retain(|old| old.name != cookie.name || old.path != cookie.path);
            if cookies.len() == COOKIES_MAX {
                cookies.remove(0);
            }
            cookies.push(cookie);
        }
    }

    /// The `name=value` pairs for a request for `path`, with the longest path first.
    pub(super) fn pairs(&self, path: &str) -> Vec<String> {
        let (cookies, now) = (self.0.borrow(), clock::unix_seconds());
        let mut sent: Vec<&Cookie> = cookies.iter().filter(|it| it.expires > now && it.applies_to(path)).collect();
        sent.sort_by_key(|cookie| Reverse(cookie.path.len()));
        sent.iter().map(|cookie| format!("{}={}", cookie.name, cookie.value)).collect()
    }

    /// The names and decoded values of all cookies, with the newest first.
    pub(crate) fn all(&self) -> Vec<(String, String)> {
        let decode = |value: &str| percent_encoding::percent_decode_str(value).decode_utf8_lossy().into_owned();
        self.0.borrow().iter().rev().map(|cookie| (cookie.name.clone(), decode(&cookie.value))).collect()
    }
}

impl Cookie {
    fn parse(header: &str, request_path: &str) -> Option<Cookie> {
        let cookie = cookie::Cookie::parse(header).ok()?;
        let folder = request_path.rsplit_once('/').map(|(folder, _)| folder).filter(|folder| !folder.is_empty());
        let path = cookie.path().filter(|path| path.starts_with('/')).or(folder).unwrap_or("/").to_owned();
        let by_age = cookie.max_age().map(|age| clock::unix_seconds().saturating_add_signed(age.whole_seconds()));
        let by_date = cookie.expires_datetime().map(|date| u64::try_from(date.unix_timestamp()).unwrap_or(0));
        let expires = by_age.or(by_date).unwrap_or(u64::MAX);
        Some(Cookie { name: cookie.name().to_owned(), value: cookie.value().to_owned(), path, expires })
    }

    fn applies_to(&self, path: &str) -> bool {
        let rest = path.strip_prefix(&self.path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || self.path.ends_with('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_are_replaced_deleted_and_limited_to_their_path() {
        let cookies = Cookies::default();
        cookies.store(&["a=1", "b=1", "c=1", "d=1; Path=/api"].map(str::to_owned), "/login");
        let later = ["a=2=; HttpOnly", "b=; Max-Age=0", "c=; expires=Thu, 01-Jan-1970 00:00:01 GMT"];
        cookies.store(&later.map(str::to_owned), "/");
        assert_eq!(cookies.pairs("/api/rooms"), ["d=1", "a=2="]);
        assert_eq!(cookies.pairs("/apiary"), ["a=2="]);
    }
}
