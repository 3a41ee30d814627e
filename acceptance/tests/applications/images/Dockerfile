# Stand-ins for the official images on which `gantry deploy` builds. They have the same commands in the same places.
# SYSTEM is a Debian with the packages that the stand-in needs.
ARG SYSTEM=debian:stable-slim

# The registries may be behind a cache with an authority of its own.
FROM $SYSTEM AS trusting
COPY --from=authorities ca-certificates.crt /etc/ssl/certs/
ENV NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt PIP_CERT=/etc/ssl/certs/ca-certificates.crt
ENV SSL_CERT_FILE=$PIP_CERT REQUESTS_CA_BUNDLE=$PIP_CERT

FROM trusting AS node
COPY --from=tools --exclude=include --exclude=share / /usr/local/

FROM trusting AS python
COPY --from=tools --exclude=include --exclude=share / /usr/local/
RUN printf '#!/bin/sh\nexec /usr/local/bin/python -m pip "$@"\n' > /usr/local/bin/pip

FROM $SYSTEM AS nginx
RUN apt-get update && apt-get install -y --no-install-recommends nginx-light
RUN rm /usr/share/nginx/html/* && sed -i 's|/var/www/html|/usr/share/nginx/html|' /etc/nginx/sites-available/default
EXPOSE 80
STOPSIGNAL SIGQUIT
CMD ["nginx", "-g", "daemon off;"]

FROM $SYSTEM AS php
RUN rm /var/www/html/index.html && sed -i 's/AllowOverride None/AllowOverride All/' /etc/apache2/apache2.conf
EXPOSE 80
CMD ["apache2ctl", "-DFOREGROUND"]

FROM $SYSTEM AS golang
ENV GOPATH=/go

FROM trusting AS rust
COPY --from=tools bin/cargo bin/rustc /usr/local/bin/
COPY --from=tools lib /usr/local/lib
ENV CARGO_HOME=/usr/local/cargo

# Maven's plug-ins are those of Debian's packages.
FROM $SYSTEM AS maven
COPY <<END /etc/maven/settings.xml
<settings><mirrors><mirror>
  <id>debian</id><mirrorOf>*</mirrorOf><url>file:///usr/share/maven-repo</url>
</mirror></mirrors></settings>
END
