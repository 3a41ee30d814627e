//! The MariaDB add-on, with Debian's WordPress as its client.

use super::{build, import_base};
use crate::applications::Fixture;
use crate::stateful::Members;
use crate::stateful::backups::Destination;

const DOCKERFILE: &str = r#"FROM debian:trixie-slim
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends wordpress php-cli curl
COPY <<'END' /etc/wordpress/config-default.php
<?php
define('DB_NAME', 'app');
define('DB_HOST', 'main-primary');
define('DB_USER', getenv('DB_USER'));
define('DB_PASSWORD', getenv('DB_PASSWORD'));
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
define('WP_CONTENT_DIR', '/var/lib/wordpress/wp-content');
END
CMD ["php", "-S", "0.0.0.0:80", "-t", "/usr/share/wordpress"]
"#;
const FILE: &str = "
services:
  web:
    build: .
    stop_signal: SIGKILL
    healthcheck: {test: 'curl -so /dev/null localhost/readme.html', interval: 500ms}
    x-gantry:
      addons: {DB_USER: main.user, DB_PASSWORD: main.password}
";

pub fn wordpress(fixture: &Fixture) {
    let (gantry, db) = (fixture.gantry(), Members::new(&fixture.nodes, "main_mariadb"));
    let sql = |addon: &str, statement: &str| {
        gantry.ok_args(&["addon", "connect", addon, "--user=mysql", "-BNe", statement])
    };
    let feed = || fixture.exec("web", &["curl", "-sSL", "localhost/?feed=rss2"]);
    Destination::new(fixture);
    import_base(fixture, "trixie");
    build(fixture, "addon create --backup mariadb main");
    fixture.write("Dockerfile", DOCKERFILE);
    build(fixture, &format!("up -f {}", fixture.write("compose.yaml", FILE).display()));
    let form = "weblog_title=Saved&user_name=ada&admin_password=long-enough&admin_password2=long-enough&admin_email=ada@example.org";
    fixture.exec("web", &["curl", "-fsS", "localhost/wp-admin/install.php?step=2", "-d", form]);
    assert!(feed().contains("<title>Saved</title>"), "{}", feed());

    sql(
        "main",
        "CREATE USER reader IDENTIFIED BY 'word'; GRANT SELECT ON app.wp_posts TO reader; \
        CREATE FUNCTION answer() RETURNS INT DETERMINISTIC RETURN 42; CREATE EVENT daily ON SCHEDULE EVERY 1 DAY DO DO 1",
    );
    build(fixture, "backup create main_mariadb");
    let old = fixture.exec("web", &["printenv", "DB_PASSWORD"]);
    build(fixture, "addon rotate-password main");
    let is_old_valid =
        || db.try_sh(1, &format!("mariadb -h 127.0.0.1 -u app -p{} -e 'DO 1'", old.trim())).code == 0;
    assert!(feed().contains("<title>Saved</title>") && !is_old_valid());

    sql(
        "main",
        "DROP USER reader; DROP FUNCTION answer; DROP EVENT daily; DROP TABLE wp_options; CREATE TABLE later (id INT)",
    );
    build(fixture, "backup verify main_mariadb");
    build(fixture, "addon restore main --replace --force");
    assert!(feed().contains("<title>Saved</title>") && !is_old_valid());
    assert_eq!(
        sql("main", "SELECT answer(), event_name FROM information_schema.events; SHOW TABLES LIKE 'later'"),
        "42\tdaily"
    );
    db.sh(1, "mariadb -h 127.0.0.1 -u reader -pword -e 'SELECT count(*) FROM app.wp_posts'");

    assert_eq!(gantry.ok("addon connect main -BNe SELECT/**/current_user"), "app@%");
    let refused = super::try_build(fixture, "addon update main --set settings=no_such_setting=1");
    assert!(refused.code == 1 && refused.err.contains("check |"), "{refused:?}");
    build(fixture, "addon update main --set settings=max_connections=77");
    assert_eq!(sql("main", "SELECT @@max_connections"), "77");

    build(fixture, "addon create mariadb other");
    gantry.ok("service update -q --network-add main_default other_mariadb");
    gantry.ok(&format!("addon import other {}", gantry.ok("addon url main")));
    assert_eq!(
        sql("other", "SELECT answer(), option_value FROM wp_options WHERE option_name = 'blogname'"),
        "42\tSaved"
    );
}
