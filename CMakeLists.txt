# Builds the C library for a project that uses FetchContent or add_subdirectory, and defines the targets
# quorate::quorate and quorate::static. docs/clients/c.md has an example.
cmake_minimum_required(VERSION 3.14...3.25)
project(quorate LANGUAGES C)

set(QUORATE_PROFILE release CACHE STRING "Cargo profile of libquorate: dev, release, device or dist")
set(QUORATE_TLS aws-lc CACHE STRING "Cryptography of libquorate: aws-lc, or ring, which the smallest library needs")
set(QUORATE_TARGET "" CACHE STRING "Rust target of a cross build, such as armv7-unknown-linux-gnueabihf")
find_program(QUORATE_CARGO cargo PATHS "$ENV{HOME}/.cargo/bin" NO_CMAKE_FIND_ROOT_PATH)
if(NOT QUORATE_CARGO)
  message(FATAL_ERROR "libquorate is built with Cargo, which was not found; install Rust, or set QUORATE_CARGO")
endif()

set(prefix "${CMAKE_CURRENT_BINARY_DIR}/prefix")
set(options --prefix "${prefix}" --profile "${QUORATE_PROFILE}" --tls "${QUORATE_TLS}")
if(QUORATE_TARGET)
  list(APPEND options --target "${QUORATE_TARGET}" --cc "${CMAKE_C_COMPILER}")
elseif(CMAKE_CROSSCOMPILING)
  message(FATAL_ERROR "a cross build of libquorate needs QUORATE_TARGET, such as armv7-unknown-linux-gnueabihf")
endif()
set(cargo_output "$ENV{CARGO_TARGET_DIR}")
if(NOT cargo_output)
  set(cargo_output "${CMAKE_CURRENT_BINARY_DIR}/cargo")
endif()

# The targets are those of the installed package. CMake needs them before the build has installed it.
set(CMAKE_PREFIX prefix)
set(CMAKE_LIBDIR prefix/lib)
configure_file(ffi/packaging/quorateConfig.cmake.in targets.cmake @ONLY)
file(MAKE_DIRECTORY "${prefix}/include")
include("${CMAKE_CURRENT_BINARY_DIR}/targets.cmake")
set_target_properties(quorate::quorate quorate::static PROPERTIES IMPORTED_GLOBAL TRUE)
get_target_property(shared quorate::quorate IMPORTED_LOCATION)
get_target_property(archive quorate::static IMPORTED_LOCATION)

# Runs in each build, because only Cargo knows what has changed. Make does not share its jobs with Cargo.
add_custom_target(quorate_build ALL
  COMMAND "${CMAKE_COMMAND}" -E env --unset=MAKEFLAGS "CARGO=${QUORATE_CARGO}" "CARGO_TARGET_DIR=${cargo_output}"
    bash "${CMAKE_CURRENT_SOURCE_DIR}/ffi/install.sh" ${options} > /dev/null
  BYPRODUCTS "${shared}" "${archive}" "${prefix}/include/quorate.h" "${prefix}/include/quorate.hpp"
  USES_TERMINAL VERBATIM)
add_dependencies(quorate::quorate quorate_build)
add_dependencies(quorate::static quorate_build)
