"""Which end-to-end tests each run has, as expressions of the markers in e2e/pytest.ini. test/budget checks that no case is left out."""

IN_CI = "not release and not soak"
BEFORE_RELEASE = "release and not soak"

# These three are CI.
BASIC = f"basic and not newest and {IN_CI}"
MORE = f"not basic and not newest and {IN_CI}"
NEWEST = f"newest and {IN_CI}"

# What the release check adds.
SIDE_BY_SIDE = f"{BEFORE_RELEASE} and not alone and not sanitized and not newest"
ALONE = f"{BEFORE_RELEASE} and alone"
SANITIZED = f"({BASIC}) or (sanitized and {BEFORE_RELEASE})"
OTHER_KAFKA = "kafka_versions and not newest and not alone and not soak"
# The oldest and the newest versions differ most from this machine's, so only they repeat the basic tests too.
_VERSIONS = "versions and not alone and not soak"
OTHER_POSTGRESQL = {
    "14": f"({_VERSIONS}) or ({BASIC})",
    "15": _VERSIONS,
    "16": _VERSIONS,
    "17": f"({_VERSIONS}) or (newest and not soak)",
    "18": f"({_VERSIONS}) or ({BASIC}) or (newest and not soak)",
    "19": f"({_VERSIONS}) or ({BASIC})",
}
