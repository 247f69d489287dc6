cmake_minimum_required(VERSION 3.13)
project(quorlock_use C)

# Request an old version on purpose, to check that newer versions satisfy it.
find_package(quorlock 0.1 REQUIRED)
add_executable(use use.c)
target_link_libraries(use PRIVATE quorlock::quorlock)
if(WIN32)
    # Windows searches for DLLs in the program's directory.
    add_custom_command(TARGET use POST_BUILD COMMAND_EXPAND_LISTS
        COMMAND ${CMAKE_COMMAND} -E copy $<TARGET_RUNTIME_DLLS:use> $<TARGET_FILE_DIR:use>)
endif()
if(TARGET quorlock::static)
    add_executable(use-static use.c)
    target_link_libraries(use-static PRIVATE quorlock::static)
    if(WITH_CANCEL)
        target_sources(use-static PRIVATE cancel.c)
        target_compile_options(use-static PRIVATE -fexceptions)
    endif()
endif()
