# Usage: unpack.sh SUITE PACKAGE FOLDER SCRIPT
#
# Unpacks a package of a Debian release into FOLDER, together with that release's libraries and loader. apt gets its own state, so the
# machine's packages and lists stay as they are; only the mirror is the machine's. SCRIPT is the text of a script that adapts the files
# before they move to FOLDER. It runs in their temporary folder, and gets FOLDER as its argument.
set -eu

suite=$1 package=$2 folder=$3 adapt=$4
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
if [ -z "$mirror" ]; then
	echo "apt knows no mirror of Debian; use a Debian machine, and run apt-get update" >&2
	exit 1
fi

work=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

mkdir -p lists/partial archives/partial none server/bin
touch status
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >sources.list

private_apt() {
	apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts="$work/none" \
		-o Dir::State="$work" -o Dir::State::status="$work/status" -o Dir::Cache="$work" "$@"
}

private_apt update --error-on=any
private_apt install --download-only --no-install-recommends "$package"
for archive in archives/*.deb; do dpkg-deb -x "$archive" server; done

(cd server && sh -euc "$adapt" adapt "$folder")
mv -T server "$folder" || [ -d "$folder" ] # another process may have done the same
