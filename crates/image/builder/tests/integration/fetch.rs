//! Tests of remote contexts and of `ADD` with URLs and Git repositories. They require root and `git`.

use crate::harness::engine::within;
use crate::harness::{TestNode, on_lab};
use gantry_builder::ProgressWriter;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

/// Basic credentials for `me:hush-hush`.
const BASIC: &str = "Basic bWU6aHVzaC1odXNo";

/// An HTTP file server on this thread's loopback interface. Runs until the test process exits.
struct Server {
    dir: PathBuf,
    address: String,
    /// Path and response status of each request.
    seen: Arc<Mutex<Vec<(String, u16)>>>,
}

impl Server {
    fn start(lab: &TestNode) -> Server {
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        let dir = lab.node.path().join("www");
        fs::create_dir(&dir).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server {
            dir,
            address: format!("http://{}", listener.local_addr().unwrap()),
            seen: Arc::default(),
        };
        let (dir, seen) = (server.dir.clone(), Arc::clone(&server.seen));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Ignore client disconnects.
                let _ = answer(stream, &dir, &seen);
            }
        });
        server
    }

    fn asked(&self) -> Vec<u16> {
        std::mem::take(&mut *self.seen.lock().unwrap()).into_iter().map(|(_, status)| status).collect()
    }
}

/// Serves one request, using the file's length as its `ETag`.
fn answer(mut stream: TcpStream, dir: &Path, seen: &Mutex<Vec<(String, u16)>>) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let first = lines.next().unwrap_or_else(|| Ok(String::new()))?;
    let path = first.split(' ').nth(1).unwrap_or_default().to_owned();
    let mut headers = BTreeMap::new();
    while let Some(line) = lines.next().transpose()?.filter(|line| !line.is_empty()) {
        if let Some((name, value)) = line.split_once(": ") {
            headers.insert(name.to_ascii_lowercase(), value.to_owned());
        }
    }
    let content = fs::read(dir.join(path.split('?').next().unwrap_or_default().trim_start_matches('/')));
    let (status, content) = match content {
        _ if path.starts_with("/private")
            && headers.get("authorization").is_none_or(|h| h != "Bearer open" && h != BASIC) =>
        {
            (401, Vec::new())
        }
        Ok(content) if headers.get("if-none-match") == Some(&format!("\"{}\"", content.len())) => {
            (304, Vec::new())
        }
        Ok(content) => (200, content),
        Err(_) => (404, Vec::new()),
    };
    seen.lock().unwrap().push((path, status));
    let head = format!(
        "HTTP/1.1 {status} x\r\nETag: \"{0}\"\r\nLast-Modified: Sun, 13 Sep 2020 12:26:40 GMT\r\nContent-Length: {0}\r\nConnection: close\r\n\r\n",
        content.len()
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(&content)
}

#[test]
fn a_file_behind_a_url_is_downloaded_once_and_asked_for_again() {
    on_lab(|lab| async move {
        let server = Server::start(&lab);
        let mut client = lab.client("url");
        fs::write(server.dir.join("hello.txt"), "hello\n").unwrap();
        let dockerfile = format!("FROM BASE\nADD {0}/hello.txt /a\nADD {0}/hello.txt /d/\n", server.address);
        let first = lab.build(&client, &dockerfile).await;
        assert_eq!(lab.read(first.built(), "/d/hello.txt").as_deref(), Some("hello\n"));
        let place = lab.tree(first.built()).find("/a").unwrap();
        let entry = place.dir().look("a".as_ref()).unwrap().unwrap();
        let stat = place.dir().stat(&entry).unwrap();
        assert_eq!((stat.st_mode & 0o777, stat.st_mtime), (0o600, 1_600_000_000));
        assert_eq!(server.asked(), [200]);
        assert!(lab.build(&client, &dockerfile).await.ran().is_empty());
        assert_eq!(server.asked(), [304]);
        fs::write(server.dir.join("hello.txt"), "hello again\n").unwrap();
        let third = lab.build(&client, &dockerfile).await;
        assert_eq!(lab.read(third.built(), "/a").as_deref(), Some("hello again\n"));
        let wrong =
            format!("FROM BASE\nADD --checksum=sha256:{} {}/hello.txt /a\n", "0".repeat(64), server.address);
        assert!(lab.build(&client, &wrong).await.error().starts_with("digest mismatch sha256:"));
        let missing = lab.build(&client, &format!("FROM BASE\nADD {}/none /a\n", server.address)).await;
        assert!(missing.error().contains("404"), "{}", missing.error());
        fs::write(server.dir.join("private"), "p").unwrap();
        let private = format!("FROM BASE\nADD {}/private /p\n", server.address);
        assert!(lab.build(&client, &private).await.error().contains("401"));
        let host = server.address.trim_start_matches("http://");
        client.secrets.insert(format!("HTTP_AUTH_TOKEN_{host}"), b"open\n".to_vec());
        assert_eq!(lab.read(lab.build(&client, &private).await.built(), "/p").as_deref(), Some("p"));
    });
}

fn git(dir: &Path, arguments: &[&str]) -> String {
    let identity = ["-c", "user.name=n", "-c", "user.email=e", "-c", "init.defaultBranch=main"];
    let output = Command::new("git").args(identity).args(arguments).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Creates a repository with two commits, a tag on the first, and a subdirectory.
fn repository(server: &Server) -> Vec<String> {
    let source = server.dir.join("source");
    fs::create_dir_all(source.join("sub")).unwrap();
    git(&source, &["init", "-q"]);
    let mut commits = Vec::new();
    for number in ["1", "2"] {
        fs::write(source.join("a"), number).unwrap();
        fs::write(source.join("sub/b"), "b").unwrap();
        git(&source, &["add", "."]);
        git(&source, &["commit", "-qm", number]);
        commits.push(git(&source, &["rev-parse", "HEAD"]));
        if number == "1" {
            git(&source, &["tag", "-a", "-m", "first", "v1"]);
        }
    }
    git(&server.dir, &["clone", "-q", "--bare", "source", "repo.git"]);
    git(&server.dir.join("repo.git"), &["update-server-info"]);
    commits
}

#[test]
fn a_repository_is_added_at_the_commit_that_is_meant() {
    on_lab(|lab| async move {
        let server = Server::start(&lab);
        let commits = repository(&server);
        let client = lab.client("git");
        let url = format!("{}/repo.git", server.address);
        let dockerfile = format!(
            "FROM BASE\nADD {url} /new/\nADD {url}#v1 /old/\nADD {url}#{}:sub /sub/\nADD --keep-git-dir=true {url} /kept/\n",
            commits[0]
        );
        let first = lab.build(&client, &dockerfile).await;
        let read = |path: &str| lab.read(first.built(), path);
        assert_eq!((read("/new/a").as_deref(), read("/old/a").as_deref()), (Some("2"), Some("1")));
        assert_eq!(read("/sub/b").as_deref(), Some("b"));
        assert!(!lab.has(first.built(), "/new/.git") && !lab.has(first.built(), "/sub/a"));
        assert!(lab.has(first.built(), "/kept/.git/HEAD"));
        server.asked();
        assert!(lab.build(&client, &dockerfile).await.ran().is_empty());
        // The refs are resolved again, but nothing is fetched.
        assert!(server.asked().len() <= 6);
        let build =
            async |what: &str| lab.build(&client, &format!("FROM BASE\nADD {what} /x\n")).await.error();
        assert!(build(&format!("{url}#none")).await.contains("does not contain ref none"));
        assert!(
            build(&format!("--checksum=1234567 {url}")).await.contains("expected checksum to match 1234567")
        );
        assert!(build(&format!("{}/none.git", server.address)).await.contains("none.git"));
    });
}

#[test]
fn a_repository_brings_its_submodules_but_none_from_the_disk_of_the_node() {
    on_lab(async |lab| {
        let server = Server::start(&lab);
        let first = repository(&server).remove(0);
        let (listener, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), server.dir.clone());
        let address = format!("git://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().map(OwnedFd::from) {
                let mut daemon = Command::new("git");
                daemon
                    .args(["daemon", "--inetd", "--export-all"])
                    .arg(format!("--base-path={}", dir.display()));
                daemon.stdin(stream.try_clone().unwrap()).stdout(stream).status().unwrap();
            }
        });
        let on_disk = server.dir.join("repo.git").display().to_string();
        for (name, url) in [("near.git", "../repo.git"), ("disk.git", &on_disk)] {
            let outer = server.dir.join(name);
            git(&server.dir, &["init", "-q", name]);
            fs::write(outer.join(".gitmodules"), format!("[submodule \"m\"]\npath = m\nurl = {url}\n"))
                .unwrap();
            git(&outer, &["add", "."]);
            git(&outer, &["update-index", "--add", "--cacheinfo", &format!("160000,{first},m")]);
            git(&outer, &["commit", "-qm", "outer"]);
        }
        let client = lab.client("c");
        let near = lab.build(&client, &format!("FROM BASE\nADD {address}/near.git /r/\n")).await;
        assert_eq!(lab.read(near.built(), "/r/m/a").as_deref(), Some("1"));
        assert!(!lab.has(near.built(), "/r/m/.git"));
        let refusal = lab.build(&client, &format!("FROM BASE\nADD {address}/disk.git /r/\n")).await.error();
        assert!(refusal.contains("transport 'file' not allowed"), "{refusal}");
    });
}

#[test]
fn a_private_repository_gets_the_login_of_the_client() {
    on_lab(async |lab| {
        let server = Server::start(&lab);
        repository(&server);
        fs::rename(server.dir.join("repo.git"), server.dir.join("private.git")).unwrap();
        let text = format!("FROM BASE\nADD {}/private.git /r/\n", server.address);
        let mut client = lab.client("c");
        client.secrets.insert("GIT_AUTH_HEADER.example.org".into(), b"Bearer open".to_vec());
        assert!(lab.build(&client, &text).await.error().contains("private.git"));
        let host = server.address.trim_start_matches("http://");
        client.secrets.insert(format!("GIT_AUTH_HEADER.{host}"), b"Bearer open\n".to_vec());
        assert_eq!(lab.read(lab.build(&client, &text).await.built(), "/r/a").as_deref(), Some("2"));
        lab.build(&lab.client("d"), &text.replace("://", "://me:hush-hush@")).await.built();
    });
}

#[test]
fn no_program_of_git_outlives_a_build_that_is_given_up() {
    on_lab(async |lab| {
        Server::start(&lab);
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, text) =
            (lab.client("c"), format!("FROM BASE\nADD http://{}/r.git /\n", silent.local_addr().unwrap()));
        let (mut connection, _) = tokio::select! {
            outcome = lab.build(&client, &text) => panic!("{}", outcome.error()),
            accepted = silent.accept() => accepted.unwrap(),
        };
        // The connection closes with either a reset or EOF.
        let _ = within(tokio::io::copy(&mut connection, &mut tokio::io::sink())).await;
    });
}

#[test]
fn an_archive_behind_a_url_is_unpacked_only_on_demand() {
    on_lab(async |lab| {
        let server = Server::start(&lab);
        fs::write(server.dir.join("in"), "inside").unwrap();
        let packed = Command::new("tar").args(["-czf", "a.tgz", "in"]).current_dir(&server.dir).status();
        assert!(packed.unwrap().success());
        let text = format!(
            "FROM BASE\nADD {0}/a.tgz /packed/\nADD --unpack=true {0}/a.tgz /open/\n",
            server.address
        );
        let added = lab.build(&lab.client("c"), &text).await;
        assert!(lab.has(added.built(), "/packed/a.tgz") && !lab.has(added.built(), "/open/a.tgz"));
        assert_eq!(lab.read(added.built(), "/open/in").as_deref(), Some("inside"));
    });
}

#[test]
fn what_has_the_given_checksum_is_added() {
    on_lab(|lab| async move {
        // Output of `echo hello | sha256sum`.
        const SUM: &str = "5891b5b522d5df086d0ff0b110fbd9d21bb4fc7163af34d08286a2e846f6be03";
        let server = Server::start(&lab);
        let (commits, address) = (repository(&server), &server.address);
        fs::write(server.dir.join("hello.txt"), "hello\n").unwrap();
        // For an annotated tag, the checksum is that of the commit. A prefix of the hash is sufficient.
        let dockerfile = format!(
            "FROM BASE\nADD --checksum=sha256:{SUM} {address}/hello.txt /file\n\
             ADD --checksum={} {address}/repo.git#v1 /old/\nADD --checksum={} {address}/repo.git /new/\n",
            commits[0],
            &commits[1][..7]
        );
        let added = lab.build(&lab.client("sums"), &dockerfile).await;
        for (path, content) in [("/file", "hello\n"), ("/old/a", "1"), ("/new/a", "2")] {
            assert_eq!(lab.read(added.built(), path).as_deref(), Some(content), "{path}");
        }
    });
}

#[test]
fn a_context_may_be_a_repository_an_archive_or_a_dockerfile() {
    on_lab(|lab| async move {
        let server = Server::start(&lab);
        repository(&server);
        let packed = Command::new("tar")
            .args(["-czf", "c.tgz", "-C", "source", "a"])
            .current_dir(&server.dir)
            .status();
        assert!(packed.unwrap().success());
        fs::write(server.dir.join("plain"), "FROM scratch\n").unwrap();
        let inputs = lab.session(&lab.client("remote"));
        let progress = ProgressWriter::new(|_| {});
        for (path, file, expected) in [
            ("repo.git#v1", "/a", "1"),
            ("repo.git#:sub", "/b", "b"),
            ("c.tgz", "/a", "2"),
            ("plain", "/Dockerfile", "FROM scratch\n"),
        ] {
            let url = format!("{}/{path}", server.address);
            let context = lab.builder.remote_context(&url, false, &*inputs, &progress).await;
            let context = context.unwrap_or_else(|error| panic!("{path}: {}", error.whole()));
            let text = context.tree().read(file, 100).unwrap().unwrap();
            assert_eq!(String::from_utf8(text).unwrap(), expected, "{path}");
        }
        assert_eq!(fs::metadata(lab.node.path().join("build")).unwrap().mode() & 0o777, 0o700);
    });
}

#[test]
fn the_password_of_a_url_is_sent_and_neither_shown_nor_kept() {
    on_lab(async |lab| {
        let server = Server::start(&lab);
        fs::write(server.dir.join("private"), "one").unwrap();
        let url = server.address.replace("://", "://me:hush-hush@");
        let outcome = lab.build(&lab.client("c"), &format!("FROM scratch\nADD {url}/private /f\n")).await;
        let failed = lab.build(&lab.client("d"), &format!("FROM scratch\nADD {url}/missing /f\n")).await;
        let shown = format!("{} {:?} {:?}", failed.error(), outcome.events, outcome.built().config);
        assert!(shown.contains(&server.address) && !shown.contains("hush-hush"), "{shown}");
        let (signed, inputs) = (format!("{url}/private?token=hush-hush"), lab.session(&lab.client("e")));
        lab.builder.remote_context(&signed, false, &*inputs, &ProgressWriter::new(|_| {})).await.unwrap();
        let kept = Command::new("grep").args(["-rl", "hush-hush"]).arg(lab.node.path()).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&kept.stdout), "");
    });
}

#[test]
fn a_build_that_looks_into_a_cache_asks_for_a_url_once() {
    on_lab(|lab| async move {
        let (server, mut client) = (Server::start(&lab), lab.client("once"));
        fs::write(server.dir.join("f"), "once").unwrap();
        let manifest = gantry_model::digest::Digest::from_content(b"none");
        client.cache_from = vec![gantry_builder::CacheSource::Dir { path: "none".to_owned(), manifest }];
        let text = format!("FROM scratch AS a\nADD {}/f /\nFROM BASE\nCOPY --from=a /f /\n", server.address);
        let outcome = lab.build(&client, &text).await;
        assert_eq!(lab.read(outcome.built(), "/f").as_deref(), Some("once"));
        assert_eq!(server.asked(), [200]);
        let missing = lab.build(&client, &text.replacen("/f ", "/none ", 1)).await;
        assert!(missing.error().contains("404"), "{}", missing.error());
        assert_eq!(server.asked(), [404]);
    });
}
