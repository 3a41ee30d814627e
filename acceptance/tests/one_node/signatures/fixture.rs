//! A node with a signature policy and a registry, plus signing tools and keys.

use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::{fixtures, forky, wait};
use gantry_model::digest::Digest;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;

/// Flags that keep cosign from contacting Sigstore's servers.
pub const OFFLINE: &str = "--yes --use-signing-config=false --tlog-upload=false --allow-http-registry";

/// A node together with its signature policy and signing keys.
pub struct Fixture {
    pub nodes: Nodes,
    dir: tempfile::TempDir,
}

impl Fixture {
    pub fn new() -> Fixture {
        Fixture::with_flags(&[])
    }

    pub fn with_flags(flags: &[&str]) -> Fixture {
        Fixture::with_nodes(1, flags)
    }

    pub fn with_nodes(count: usize, flags: &[&str]) -> Fixture {
        let dir = tempfile::tempdir().expect("a folder");
        let policy = dir.path().join("policy.json");
        std::fs::write(&policy, r#"{"rules": []}"#).expect("a policy");
        let nodes =
            Setup::new(count).flags(&[&format!("--signature-policy={}", policy.display())]).flags(flags).up();
        nodes.import_quick_to_stop(1);
        let fixture = Fixture { nodes, dir };
        fixture.make_keys();
        fixture
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).expect("a file");
    }

    /// Generates a root CA (`root.crt`), an intermediate CA, and leaf certificates for anna and bert.
    /// `chain.crt` contains both CAs.
    fn make_keys(&self) {
        let named = |name: &str, usage| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.key_usages = vec![usage];
            let is_authority = usage == KeyUsagePurpose::KeyCertSign;
            params.is_ca =
                if is_authority { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
            (params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"))
        };
        let [(root, root_key), (between, key)] =
            ["root", "between"].map(|name| named(name, KeyUsagePurpose::KeyCertSign));
        let root_text = root.self_signed(&root_key).expect("a certificate").pem();
        let chain =
            between.signed_by(&key, &Issuer::new(root, root_key)).expect("a certificate").pem() + &root_text;
        self.write("root.crt", &root_text);
        self.write("chain.crt", &chain);
        let issuer = Issuer::new(between, key);
        for name in ["anna", "bert"] {
            let (mut params, key) = named(name, KeyUsagePurpose::DigitalSignature);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
            params.subject_alt_names =
                vec![SanType::Rfc822Name(format!("{name}@example.test").try_into().expect("a name"))];
            let certificate = params.signed_by(&key, &issuer).expect("a certificate").pem();
            self.write(&format!("{name}.crt"), &certificate);
            self.write(&format!("{name}-chain.crt"), &(certificate + &chain));
            self.write(&format!("{name}.key"), &key.serialize_pem());
            self.write(&format!("{name}.pub"), &key.public_key_pem());
        }
        std::fs::create_dir(self.path("notation")).expect("a folder");
        let anna = json!({"name": "anna", "keyPath": self.path("anna.key"), "certPath": self.path("anna-chain.crt")});
        self.write("notation/signingkeys.json", &json!({"keys": [anna]}).to_string());
    }

    pub fn policy(&self, rules: Value) {
        self.write("policy.json", &json!({"rules": rules}).to_string());
    }

    /// Requires every image to be signed by one of `signers`.
    pub fn needs(&self, signers: Value) {
        self.policy(json!([{"images": "*", "signers": signers}]));
    }

    pub fn cosign(&self, line: &str) {
        self.tool(fixtures::conda(&["cosign=3.0.4"]).join("bin/cosign"), line);
    }

    pub fn notation(&self, line: &str) {
        let tree = forky::unpacked("notation", &["notation"]);
        self.tool(tree.join("usr/bin/notation"), line);
    }

    fn tool(&self, program: PathBuf, line: &str) {
        let mut command = Command::new(program);
        command.args(line.split_whitespace()).current_dir(self.path("")).env_clear();
        command.envs(["HOME", "XDG_CONFIG_HOME"].map(|name| (name, self.path(""))));
        // An unreachable proxy keeps the tools offline.
        command.envs([
            ("COSIGN_PASSWORD", ""),
            ("COSIGN_EXPERIMENTAL", "1"),
            ("HTTPS_PROXY", "http://127.0.0.1:9"),
        ]);
        command.env("NO_PROXY", self.nodes.address(1).to_string());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = wait::finish(&mut self.nodes.spawn_on(1, command)).expect("its end");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    pub fn name(&self, image: &str) -> String {
        format!("{}/{image}", self.nodes.registry())
    }

    /// Pushes the sample image with the tag `1`, and returns its name.
    pub fn push(&self, repository: &str) -> String {
        let name = self.name(&format!("{repository}:1"));
        self.nodes.docker(1).ok(&format!("tag {IMAGE} {name}"));
        self.nodes.docker(1).ok(&format!("push {name}"));
        name
    }

    /// Pushes a different image with the tag `other` and returns its name.
    pub fn push_other(&self, repository: &str) -> String {
        let (docker, name) = (self.nodes.docker(1), self.name(&format!("{repository}:other")));
        docker.ok(&format!("commit {} {name}", docker.ok(&format!("create {IMAGE} other"))));
        docker.ok(&format!("push {name}"));
        name
    }

    pub fn verify(&self, image: &str) -> String {
        self.nodes.cli(1).ok(&format!("image verify {image}"))
    }

    #[track_caller]
    pub fn is_refused(&self, image: &str, reason: &str) {
        let answers = [
            self.nodes.cli(1).fails(&format!("image verify {image}")),
            self.nodes.docker(1).fails(&format!("pull {image}")),
        ];
        for answer in answers {
            assert!(answer.err.contains("was rejected") && answer.err.contains(reason), "{}", answer.err);
        }
    }

    pub fn get(&self, path: &str) -> String {
        self.ask(&format!("GET /v2/{path} HTTP/1.0\r\n\r\n"))
    }

    pub fn put(&self, path: &str, manifest: &str) {
        let kind = serde_json::from_str::<Value>(manifest).expect("a manifest")["mediaType"].take();
        let (kind, length) = (kind.as_str().expect("a type"), manifest.len());
        self.ask(&format!(
            "PUT /v2/{path} HTTP/1.0\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\r\n{manifest}"
        ));
    }

    pub fn digest(&self, repository: &str, tag: &str) -> String {
        Digest::from_content(self.get(&format!("{repository}/manifests/{tag}")).as_bytes()).to_string()
    }

    fn ask(&self, request: &str) -> String {
        let (mut registry, mut answer) =
            (TcpStream::connect(self.nodes.registry()).expect("the registry"), String::new());
        registry
            .write_all(request.as_bytes())
            .and_then(|()| registry.read_to_string(&mut answer))
            .expect("an answer");
        assert!(answer[8..].starts_with(" 20"), "{answer}");
        answer.split_once("\r\n\r\n").expect("a body").1.to_owned()
    }

    /// Starts a registry proxy without the referrers API. Returns its address and a channel of the request
    /// lines that it receives.
    pub fn old_registry(&self) -> (&'static str, mpsc::Receiver<String>) {
        const ADDRESS: &str = "127.0.0.1:5001";
        let (listener, registry, (note, asked)) =
            (self.nodes.listen_on(1, ADDRESS), self.nodes.registry(), mpsc::channel());
        let pass = move |mut client: &TcpStream| {
            let mut request = BufReader::new(client);
            // Clients try TLS first. Unlike an HTTP request, a TLS record does not start with a letter.
            if !request.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase) {
                return client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
            }
            let head: Vec<String> =
                request.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let _ended = note.send(head[0].clone());
            let mut registry = TcpStream::connect(&registry)?;
            write!(
                registry,
                "{}\r\nConnection: close\r\n\r\n",
                head.join("\r\n").replace("/referrers/", "/none/")
            )?;
            std::io::copy(&mut registry, &mut client).map(drop)
        };
        std::thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(pass(&client))));
        (ADDRESS, asked)
    }
}
