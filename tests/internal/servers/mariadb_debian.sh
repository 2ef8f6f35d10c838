# Usage: mariadb_debian.sh SUITE FOLDER [mysql]
#
# Unpacks the MariaDB or MySQL server of a Debian release into FOLDER, together with that release's libraries and loader. apt gets its
# own state, so the machine's packages and lists stay as they are. The programs have the paths of the product's binary archives.
set -eu

suite=$1 folder=$2 product=${3:-mariadb}
work=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

mkdir -p lists/partial archives/partial none server/bin server/scripts
touch status
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main" >sources.list

private_apt() {
	apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts="$work/none" \
		-o Dir::State="$work" -o Dir::State::status="$work/status" -o Dir::Cache="$work" "$@"
}

private_apt update --error-on=any
private_apt install --download-only --no-install-recommends "$product-server-core"
for package in archives/*.deb; do dpkg-deb -x "$package" server; done
ln -s usr/share server/share
ln -s usr/lib server/lib

cat >"server/bin/${product}d" <<'END'
#!/bin/sh
usr=$(dirname "$0")/../usr
libraries=$usr/lib/$(uname -m)-linux-gnu
exec "$libraries"/ld-linux-*.so.? --library-path "$libraries" "$usr/sbin/$(basename "$0")" "$@"
END

# Debian's own script would run its programs with the machine's loader. MySQL needs no script, because its server creates the tables.
[ "$product" = mysql ] || cat >server/scripts/mariadb-install-db <<'END'
#!/bin/sh
set -eu
base=$(dirname "$0")/..

for option; do
	shift
	case $option in
	--auth-root-*) continue ;;
	--datadir=*) mkdir -p "${option#*=}" ;;
	esac
	set -- "$@" "$option"
done

{
	printf '%s;\n' 'CREATE DATABASE test' 'CREATE DATABASE mysql' 'USE mysql' 'SET @auth_root_socket = NULL'
	for part in system_tables performance_tables system_tables_data; do cat "$base/share/mariadb/mariadb_$part.sql"; done
} | "$base/bin/mariadbd" "$@" --bootstrap
END

chmod -R +x server/bin server/scripts
mv -T server "$folder" || [ -d "$folder" ] # another process may have done the same
