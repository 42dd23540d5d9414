# Users of a secure cluster, on a host that is no node. Call net_up first.

# far COMMAND...: on that host, without credentials. as USER COMMAND...: with a user's token.
far() { SHEEP_ADDRESS=${ASK_AT:-$(addr 1),$(addr 2)} $(inside "$CLIENT") timeout 120 "$@"; }
as() { SHEEP_TOKEN_FILE=$W/$1.token far "${@:2}"; }

# new_user USER [flags...]: its token is in $W/USER.token, its certificates are in $W/USER.
new_user() { on 1 access create "$@" >"$W/$1.token" && as "$1" sheep access certificate "$W/$1"; }

# denied REGEX COMMAND...: it fails, and says why.
denied() { ! "${@:2}" >"$W/denied" 2>&1 </dev/null && says "$1" "$W/denied" || { cat "$W/denied"; return 1; }; }

# prints TEXT COMMAND...: its output, with blanks for line ends.
prints() { local got; got=$("${@:2}" | paste -sd' ') && [ "$got" = "$1" ] || { echo "got '$got', not '$1'"; return 1; }; }
