# Gives an unpacked RabbitMQ and Erlang the paths of conda-forge's package; see unpack.sh.

folder=$1
mkdir -p lib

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
