FROM debian:trixie-slim
RUN apt-get update \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get upgrade --yes \
 && apt-get install --yes --no-install-recommends rabbitmq-server \
 && rm -rf /var/lib/apt/lists/* /var/lib/rabbitmq/.erlang.cookie /var/lib/rabbitmq/mnesia \
 && install --directory --owner rabbitmq --group rabbitmq /data
ENV PATH=/usr/lib/rabbitmq/bin:$PATH LANG=C.UTF-8 RABBITMQ_MNESIA_BASE=/data RABBITMQ_LOGS=- \
    RABBITMQ_CONFIG_FILE=/var/lib/rabbitmq/rabbitmq.conf RABBITMQ_ENABLED_PLUGINS_FILE=/data/enabled_plugins
USER rabbitmq
CMD ["member", "run"]
