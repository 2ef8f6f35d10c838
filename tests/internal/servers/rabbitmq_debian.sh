# Usage: rabbitmq_debian.sh SUITE VERSION FOLDER
#
# Unpacks RabbitMQ and Erlang from a Debian release into FOLDER, together with that release's libraries and loader. apt gets its own
# state, so the machine's packages and lists stay as they are. The programs have the paths of conda-forge's package.
set -eu

suite=$1 version=$2 folder=$3
work=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

mkdir -p lists/partial archives/partial none server/bin server/lib
touch status
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main" >sources.list

private_apt() {
	apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts="$work/none" \
		-o Dir::State="$work" -o Dir::State::status="$work/status" -o Dir::Cache="$work" "$@"
}

private_apt update --error-on=any
private_apt install --download-only --no-install-recommends "rabbitmq-server=$version.*" # fails once the release has another series
for package in archives/*.deb; do dpkg-deb -x "$package" server; done
cd server

# Erlang's programs start each other by path, so a script with the release's loader takes the place of each.
libraries=$folder/usr/lib/$(uname -m)-linux-gnu
erts=$(echo usr/lib/erlang/erts-*/bin)

for name in beam.smp epmd erl_child_setup erlexec inet_gethost; do
	program=$erts/$name
	mv "$program" "$program.real"
	cat >"$program" <<END
#!/bin/sh
exec "$libraries"/ld-linux-*.so.? --library-path "$libraries" "$folder/$program.real" "\$@"
END
	chmod +x "$program"
done

sed "s|ROOTDIR=/usr/lib/erlang|ROOTDIR='$folder/usr/lib/erlang'|" "$erts/erl" >bin/erl
chmod +x bin/erl
ln -s "../$erts/epmd" bin/epmd
ln -s ../"$(echo usr/lib/rabbitmq/lib/rabbitmq_server-*)" lib/rabbitmq

cd ..
mv -T server "$folder" || [ -d "$folder" ] # another process may have done the same
