# For the servers of PGDG's yum repository; docs/packages.md has the commands.
#   --define 'pgmajorversion NN'  chooses the server, from 14 to 19.
#   --define 'rdkafka DIR'        links the librdkafka of that prefix statically. RHEL 9 needs this, since its own is 1.6.
%global sname outbox
%{!?pgmajorversion:%global pgmajorversion 18}
%{!?pginstdir:%global pginstdir /usr/pgsql-%{pgmajorversion}}

# pg_config need not be installed yet when the spec is read for its BuildRequires.
%global server_version %(%{pginstdir}/bin/pg_config --version 2> /dev/null | cut -d ' ' -f 2 | grep -x '[0-9.]*' || echo %{pgmajorversion})

# Link-time optimisation can separate the files that the assembler embeds from the code that reads them.
%global _lto_cflags %{nil}

%global settings PG_CONFIG=%{pginstdir}/bin/pg_config OPTIMIZE="%{optflags}" LDFLAGS_SL="%{?build_ldflags}" PROTOBUF=yes RDKAFKA=%{?rdkafka}

Name:           %{sname}_%{pgmajorversion}
Version:        1.2.0
Release:        1%{?dist}
Summary:        Transactional outbox from PostgreSQL to Kafka
# nlohmann/json is only headers, so it is part of outbox.so. LICENSES.txt of librdkafka has the licenses of its parts.
License:        PostgreSQL AND MIT%{?rdkafka: AND BSD-2-Clause AND BSD-3-Clause AND ISC AND Zlib AND Apache-2.0}
# make dist writes this archive.
Source0:        %{sname}-%{version}.zip

BuildRequires:  gcc-c++ >= 11
BuildRequires:  json-devel >= 3.10
BuildRequires:  libcurl-devel >= 7.76
BuildRequires:  make
BuildRequires:  openssl-devel
BuildRequires:  postgresql%{pgmajorversion}-devel
BuildRequires:  protobuf-devel >= 3.12
BuildRequires:  unzip
%if %{defined rdkafka}
%global rdkafka_version %(find %{rdkafka}/lib* -name rdkafka.pc -exec pkg-config --modversion {} ';' -quit)
Provides:       bundled(librdkafka) = %{rdkafka_version}
%else
BuildRequires:  librdkafka-devel >= 2.0
%endif
# An earlier minor version may lack functions that the headers of this one call, and would not start.
Requires:       postgresql%{pgmajorversion}-server >= %{server_version}
# For outbox-relay, which calls flock and setpriv.
Requires:       util-linux
Recommends:     ca-certificates
Suggests:       nss_wrapper

%description
outbox.enqueue() writes a message in the caller's own transaction, and a
background worker in the same server publishes it to Kafka. No message is
lost, none is sent for a transaction that rolled back, and messages of one key
arrive in order.

The server needs "outbox" in shared_preload_libraries. The command
outbox-relay publishes the messages of a database that cannot load it.

%prep
%setup -q -n %{sname}-%{version}
%if %{defined rdkafka}
cp %{rdkafka}/share/doc/librdkafka/LICENSES.txt LICENSE.librdkafka
%endif

%build
%make_build %{settings}

%install
# PGXS sets a run path to the server's own libpq, and check-rpaths does not know that folder.
export QA_RPATHS=0x0002
%make_install %{settings}
# rpmbuild takes debug information only from executable files, and not every PGXS installs the module as one.
chmod 755 %{buildroot}%{pginstdir}/lib/%{sname}.so

%files
%license LICENSE*
%doc CHANGELOG.md README.md docs
%{pginstdir}/bin/%{sname}-relay
%{pginstdir}/lib/%{sname}.so
%{pginstdir}/share/extension/%{sname}.control
%{pginstdir}/share/extension/%{sname}-*.sql
%{pginstdir}/share/man/man1/%{sname}-relay.1*
%{pginstdir}/share/%{sname}-relay

%changelog
* Sat Jan 09 2027 the outbox authors - 1.2.0-1
- New upstream version. CHANGELOG.md lists the changes.
