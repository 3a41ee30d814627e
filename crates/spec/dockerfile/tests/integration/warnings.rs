//! Tests of the `docker build --check` lint rules.

use crate::build::Build;
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Base, Plan, Rule, Scope, parse};
use gantry_model::platform::Platform;

fn warnings(build: &Build) -> Vec<String> {
    let mut plan = build.plan().unwrap_or_else(|error| panic!("{error} in\n{}", build.file));
    let _ = plan.evaluate(plan.target());
    let mut found: Vec<_> =
        plan.warnings().iter().map(|warning| (warning.lines.first, warning.short())).collect();
    found.sort();
    found.into_iter().map(|(_, short)| short).collect()
}

fn check(cases: &[(&str, &[&str])]) {
    for (file, expected) in cases {
        let mut build = Build::new(file);
        build.options.scope = Scope::All;
        assert_eq!(warnings(&build), *expected, "{file}");
    }
}

#[test]
fn a_base_for_another_platform_is_named() {
    let mut plan = Plan::new(parse(b"FROM a").unwrap(), Build::new("").options).unwrap();
    let base = Base { platform: Some(Platform::new("linux", "arm64", None)), ..Base::default() };
    plan.provide(plan.target(), base).unwrap();
    let expected = "InvalidBaseImagePlatform: Base image a was pulled with platform \"linux/arm64\", \
                    expected \"linux/amd64\" for current build (line 1)";
    assert_eq!(plan.warnings().iter().map(|warning| warning.short()).collect::<Vec<_>>(), [expected]);
}

#[test]
fn letters_and_names_are_judged() {
    check(&[
        ("FROM a AS One", &["StageNameCasing: Stage name 'One' should be lowercase (line 1)"]),
        ("FROM a as b", &["FromAsCasing: 'as' and 'FROM' keywords' casing do not match (line 1)"]),
        ("from a AS b", &["FromAsCasing: 'AS' and 'from' keywords' casing do not match (line 1)"]),
        ("FROM a\nRUN b \\\n\nc", &["NoEmptyContinuation: Empty continuation line (line 4)"]),
        (
            "FROM a\nrun b",
            &[
                "ConsistentInstructionCasing: Command 'run' should match the case of the command majority (uppercase) (line 2)",
            ],
        ),
        (
            "from a\nrun b\nRun c",
            &[
                "ConsistentInstructionCasing: Command 'Run' should match the case of the command majority (lowercase) (line 3)",
            ],
        ),
        (
            "FROM a AS b\nFROM a AS b",
            &["DuplicateStageName: Duplicate stage name \"b\", stage names should be unique (line 2)"],
        ),
        (
            "FROM a AS context",
            &[
                "ReservedStageName: Stage name should not use the same name as reserved stage \"context\" (line 1)",
            ],
        ),
        (
            "FROM a\nMAINTAINER b",
            &["MaintainerDeprecated: Maintainer instruction is deprecated in favor of using label (line 2)"],
        ),
        (
            "# check=experimental=all\n# b is this\nFROM a AS b\n# c is that\nARG d\n#\nARG e",
            &[
                "InvalidDefinitionDescription: Comment for ARG should follow the format: `# d <description>` (line 5)",
            ],
        ),
    ]);
}

#[test]
fn sources_are_judged() {
    check(&[
        ("FROM a:${v}b", &["UndefinedArgInFrom: FROM argument 'v' is not declared (line 1)"]),
        (
            "ARG V=\nFROM a:b$V\nFROM --platform=${TARGETPLATFORM} a",
            &[
                "RedundantTargetPlatform: Setting platform to predefined ${TARGETPLATFORM} in FROM is redundant as this is the default \
             behavior (line 3)",
            ],
        ),
        (
            "FROM --platform=linux/amd64 a\nFROM --platform=linux/amd64 a AS for_amd64",
            &[
                "FromPlatformFlagConstDisallowed: FROM --platform flag should not use constant value \"linux/amd64\" (line 1)",
            ],
        ),
    ]);
    let given = Build::new("ARG V\nFROM a:$V").arg("V", "1");
    assert_eq!(
        warnings(&given),
        [
            "InvalidDefaultArgInFrom: Default value for ARG a:$V results in empty or invalid base image name (line 2)"
        ]
    );
}

#[test]
fn instructions_are_judged() {
    check(&[
        (
            "FROM a\nCMD b",
            &[
                "JSONArgsRecommended: JSON arguments recommended for CMD to prevent unintended behavior related to OS signals (line 2)",
            ],
        ),
        ("FROM a\nSHELL [\"s\"]\nENTRYPOINT b", &[]),
        (
            "FROM a AS x\nWORKDIR b\nFROM x\nWORKDIR c",
            &[
                "WorkdirRelativePath: Relative workdir \"b\" can have unexpected results if the base image changes (line 2)",
            ],
        ),
        (
            "FROM a\nARG known\nCOPY $known $PAHT",
            &["UndefinedVar: Usage of undefined variable '$PAHT' (did you mean $PATH?) (line 3)"],
        ),
        (
            "FROM a\nCMD [\"a\"]\nCMD [\"b\"]",
            &[
                "MultipleInstructionsDisallowed: Multiple CMD instructions should not be used in the same stage because only the last one will \
             be used (line 2)",
            ],
        ),
        (
            "FROM a\nENV b c",
            &[
                "LegacyKeyValueFormat: \"ENV key=value\" should be used instead of legacy \"ENV key value\" format (line 2)",
            ],
        ),
        (
            "FROM a\nENV Git_Key=1 PUBLIC_KEY=2 monkey=3\n# check=skip=SecretsUsedInArgOrEnv // why\nARG TOKEN",
            &[
                "SecretsUsedInArgOrEnv: Do not use ARG or ENV instructions for sensitive data (ENV \"Git_Key\") (line 2)",
            ],
        ),
        (
            "FROM a\nEXPOSE 1/TCP 2:2",
            &[
                "ExposeInvalidFormat: EXPOSE instruction should not define an IP address or host-port mapping, found '2:2' (line 2)",
                "ExposeProtoCasing: Defined protocol '1/TCP' in EXPOSE instruction should be lowercase (line 2)",
            ],
        ),
    ]);
}

#[test]
fn nobody_copies_what_is_ignored() {
    let copied = |patterns: &str, file: &str| {
        let mut build = Build::new(file);
        build.options.ignored = Patterns::read(patterns.as_bytes()).unwrap();
        warnings(&build)
    };
    let expected =
        "CopyIgnoredFile: Attempting to Copy file \"a/b\" that is excluded by .dockerignore (line 2)";
    assert_eq!(copied("a", "FROM x\nCOPY ./a/b c /"), [expected]);
    assert_eq!(copied("a\n!a/b", "FROM x\nCOPY a /"), [""; 0]);
    assert_eq!(copied("a", "FROM x AS y\nFROM x\nCOPY --from=y a /\nCOPY . /"), [""; 0]);
    assert_eq!(copied("*", "FROM x\nADD . /").len(), 1);
}

#[test]
fn a_warning_can_be_an_error() {
    let file = "# check=error=true\nFROM a as b\nMAINTAINER x";
    assert_eq!(
        Build::new(file).error(),
        "lint violation found for rules: FromAsCasing, MaintainerDeprecated"
    );
    let calm = Build::new(file).arg("BUILDKIT_DOCKERFILE_CHECK", "skip=MaintainerDeprecated");
    assert_eq!(calm.plan().unwrap().warnings()[0].rule, Rule::FromAsCasing);
}
