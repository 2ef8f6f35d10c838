# Gives an unpacked MariaDB or MySQL server the paths of its product's binary archives; see unpack.sh.

product=mariadb
[ -e usr/sbin/mariadbd ] || product=mysql

mkdir scripts
ln -s usr/share share
ln -s usr/lib lib

cat >"bin/${product}d" <<'END'
#!/bin/sh
usr=$(dirname "$0")/../usr
libraries=$usr/lib/$(uname -m)-linux-gnu
exec "$libraries"/ld-linux-*.so.? --library-path "$libraries" "$usr/sbin/$(basename "$0")" "$@"
END

# Debian's own script would run its programs with the machine's loader. MySQL needs no script, because its server creates the tables.
[ "$product" = mysql ] || cat >scripts/mariadb-install-db <<'END'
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

chmod -R +x bin scripts
